"""The API for threads and asyncio: proxies to a member that runs under trio in its own thread.

``thread.py`` runs the member, and a mailbox in each direction carries functions, with one wake-up
per batch. Only the member's thread touches connections. It never runs the program's log handlers,
so create each logger with ``get_logger`` of ``_util/logs.py``.

An ordinary call needs no trio task on either side: see ``direct_calls.py`` for the caller, and
``_runtime/rpc/foreign.py`` for handlers on asyncio and in worker threads. While trio would sleep,
``_process/poller.py`` reads the mailbox and the RPC streams by callback, which saves one pass of
trio's loop per frame. Code that these callbacks reach may therefore run outside of any task.
``tests/process/test_poller.py`` fails if a release of trio removes what the poller reads.

Most writes of state are only queued; see ``_runtime/messages/posting.py``. ``confirms.py`` lets the
calls that confirm them share a task.

``work_queue.py`` hands the calls of a plain handler to worker threads, and ``thread_allowance.py``
keeps those from starving the member's thread.

``_process/loop_pauses.py`` makes a saturated asyncio loop release the GIL. A kernel timer on the
loop's CPU time starts it, so an idle loop is never woken for that.
"""
