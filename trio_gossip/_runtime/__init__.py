"""The I/O layer: trio tasks that drive one member's sans-IO engine and perform its outputs.

The main loop
    * ``driver.py``: the loop itself. It also creates the features.
    * ``host.py``: the interfaces between the driver and its features.
    * ``wall_clock.py``: the member's wall clock, which may be virtual.
    * ``phases.py``: random offsets that keep the timers of different members out of step.
Connections
    * ``streams.py``: a task for each of the engine's streams.
    * ``inbound.py``: the admission of inbound streams.
    * ``pump.py``: the reader and writer of a channel of calls, messages or topics.
    * ``bursts.py``: moving several encrypted records at a time.
    * ``renewal.py``: replacing connections after an outage.
    * ``silences.py``: which connections have read nothing during an outage.
    * ``tcp_info.py``: what Linux knows about a connection.
Addresses and joining
    * ``join.py``: resolving and dialling seeds.
    * ``finding/``: the search for the cluster, with beacons.
    * ``lookups.py``: lookups of host names and SRV records.
    * ``seed_names.py``: looking the seeds' names up again.
    * ``advertised_name.py``: the advertised address, if a host name was given.
    * ``own_address.py``: the advertised address, if none was given.
Readiness
    * ``readiness.py``: the reasons why a member is not ready. Features set them, and listen to it.
    * ``name_hold.py``: keeps a process unready that has lost its name to another.
    * ``quorum.py``: the quorum's lease, and its effect on readiness.
Shutdown
    * ``drain.py``: finishing the accepted work before the member leaves.
    * ``exemption.py``: the drain does not wait for a handler or job that makes its member leave.
    * ``stop_timer.py``: the time limit for calls that wait for a stopped member.
Features for programs
    * ``subscription.py``: subscriptions to events.
    * ``messages/``: reliable messages, and those that other threads post.
    * ``unread.py``: messages that arrive while there is no subscription.
    * ``rpc/``: calls, their handlers and their routing.
    * ``topics/``: pub/sub.
    * ``presence.py``: entries in rooms, and watches on them.
    * ``jobs/``: singleton and periodic jobs, and the owners of keys.
    * ``state/``: versioned state.
    * ``expiring/``: expiring maps.
    * ``replicas/``: replicas of a program's own state.
    * ``store/``: the SQLite file that keeps records while no member runs.
Shared by the features
    * ``iterator.py``: the base classes of async iterators.
    * ``flush.py``: the limits and checks of flushes.
    * ``callbacks.py``: checks of the calling thread, and of a program's callbacks.
    * ``exceptions.py``: unwrapping exception groups.
Diagnostics and warnings
    * ``journal.py``: writes membership changes to the log and the history.
    * ``history.py``: recent changes, and the members that are gone.
    * ``loop_lag.py``: the scheduling delay of trio's tasks.
    * ``watchdog.py``: watches the event loop of an asyncio program.
    * ``exposure.py``: warns of a reachable address without encryption.
    * ``low_memory.py``: warns of a container that is nearly full.
    * ``wildcards.py``: warns of a name that looks like a pattern.
Hooks
    * ``tracing.py``: the tracer of calls and jobs. ``trio_gossip/tracing.py`` installs it, and no
      other module imports OpenTelemetry.
    * ``observer.py``: tells the test kit what a program does.
    * ``stand_in.py``: lets the test kit simulate the machine.

A drain stops accepting calls and jobs, waits for those in progress, and flushes writes, messages
and topics. Each feature registers its own work with it, and the member serves its own process
throughout. ``_process/signals.py`` starts the drain at SIGTERM, and ``_process/program_end.py``
when the program ends.

Wake-ups are most of what an idle member costs. A check that is due every second, and rarely finds
anything, belongs in ``GilWatch.poll`` of ``_process/gil.py``. That runs it in the watch's thread,
and leaves trio asleep. A timer that sends to all peers starts at a point from ``phases.py``.
"""
