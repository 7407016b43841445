"""The I/O layer: trio tasks that drive one member's sans-IO engine and perform its outputs.

``driver.py`` has the main loop, and creates the features. Two of those concern all others:

``readiness.py`` holds the reasons why a member is not ready. Features set them, and listen to it.
``name_hold.py`` sets the one of a process that has lost its name to another.

``drain.py`` stops accepting calls and jobs, waits for those in progress, and flushes writes,
messages and topics before the member leaves. Each feature registers its own work there, and the
member serves its own process throughout. ``_process/signals.py`` starts the drain at SIGTERM, and
``_process/program_end.py`` when the program ends. A handler or job that makes its own member leave
is exempt (``exemption.py``).

Calls and jobs test ``tracing.py`` for a tracer, which ``trio_gossip/tracing.py`` installs. No other
module imports OpenTelemetry. ``observer.py`` has the hooks of the test kit.

Wake-ups are most of what an idle member costs. A check that is due every second, and rarely finds
anything, belongs in ``GilWatch.poll`` of ``_process/gil.py``. That runs it in the watch's thread,
and leaves trio asleep. A timer that sends to all peers starts at a point from ``phases.py``.
"""
