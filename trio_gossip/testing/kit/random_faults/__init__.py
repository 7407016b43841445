"""The block of ``GossipNetwork.random_faults``.

Three modules decide, without I/O or a clock. ``kinds`` has the kinds of fault and their limits,
``plans`` draws each fault from the seed, and ``aiming`` picks the line of the story at which it
strikes.

The others act, in trio, also for a test on asyncio. ``block`` takes one plan after another to its
moment. ``effects`` does to the network what the plan says. ``outages`` knows whom a fault may hit,
and follows each victim until the members have recovered. They know the network only through
``kit/fault_access.py``.

Most bugs need a fault within a few milliseconds, such as between a write and its answer, or two
faults on one process. Faults at random times hardly ever give either. Others need something that is
held up and then carries on, such as a process whose lock expires, or an answer that comes late.
"""
