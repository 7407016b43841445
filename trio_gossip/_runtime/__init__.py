"""The I/O layer: trio tasks that drive one member's sans-IO engine and perform its outputs.

The main loop
    * ``driver.py``: the loop itself, and the turns.
    * ``features.py``: creates the features, and passes the driver's news to them.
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
    * ``join_results.py``: the result of each seed, and the error of a failed join.
    * ``finding/``: the search for the cluster, with beacons.
    * ``lookups.py``: lookups of host names and SRV records.
    * ``seed_names.py``: looking the seeds' names up again.
    * ``advertised_name.py``: the advertised address, if a host name was given.
    * ``own_address.py``: the advertised address, if none was given.
Readiness
    * ``readiness.py``: the reasons why a member is not ready. Features set them, and listen to it.
    * ``key_gate.py``: refuses reads until the member has had its cluster's keys.
    * ``name_hold.py``: keeps a process unready that has lost its name to another.
    * ``quorum.py``: the quorum's lease, and its effect on readiness.
Shutdown
    * ``drain.py``: finishing the accepted work before the member leaves.
    * ``exemption.py``: the drain does not wait for a handler or job that makes its member leave.
    * ``stop_timer.py``: the time limit for calls that wait for a stopped member.
Features for programs
    * ``subscription.py``: subscriptions to events.
    * ``messages/``: reliable messages, and the messages and writes that other threads post.
    * ``unread.py``: messages that arrive while there is no subscription.
    * ``rpc/``: calls, their handlers and their routing.
    * ``topics/``: pub/sub.
    * ``presence.py``: entries in rooms, and watches on them.
    * ``jobs/``: singleton and periodic jobs, and the owners of keys.
    * ``state/``: versioned state.
    * ``expiring/``: expiring maps.
    * ``replicas/``: replicas of a program's own state.
    * ``confirm.py``: waits until the peers and the store have this member's writes.
    * ``syncs.py``: asks peers to sync their stores for it, and responds to such requests.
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
    * ``wildcards.py``: warns of a name that looks like a pattern.
Hooks
    * ``tracing.py``: the tracer of calls and jobs. ``trio_gossip/tracing.py`` installs it, and no
      other module imports OpenTelemetry.
    * ``observer.py``: tells the test kit what a program does.
    * ``harness.py``: lets the test kit pause and kill handlers and jobs.
    * ``stand_in.py``: lets the test kit simulate the machine.

A drain stops accepting calls and jobs, waits for those in progress, and flushes writes, messages
and topics. Each feature registers its own work with it, and the member serves its own process
throughout. ``_process/signals.py`` starts the drain at SIGTERM, and ``_process/program_end.py``
when the program ends.

Wake-ups are most of what an idle member costs. A check that is due every second, and rarely finds
anything, belongs in ``GilWatch.poll`` of ``_process/gil.py``. That runs it in the watch's thread,
and leaves trio asleep. A timer that sends to all peers starts at a point from ``phases.py``.

Following a stop, with paths relative to ``trio_gossip/``:

The block of ``open_cluster`` ends on member ``a``, while one of its jobs is in a shielded cleanup
that calls ``flush()``.

1. ``_api/running.py:running`` calls ``_runtime/drain.py:Draining.leave``. The drain waits for
   handlers and jobs, cuts those that outlast ``drain_timeout``, and flushes the outputs. Replicas
   are handed over and saved in this step. The member then announces its leave.
2. The member's tasks are cancelled. ``_runtime/driver.py:Driver.run`` sets ``stopped``, so that the
   engine takes no further turn, and calls ``_runtime/stop_timer.py:StopTimer.start``. A failed
   transport leads here directly, without a drain.
3. The driver's nursery waits for its tasks, which include the program's handlers and jobs.
   Meanwhile, a new call waits in ``_runtime/driver.py:Driver.check_running``, so that the error
   which has stopped the member can reach the program first.
4. The job's ``flush()`` is such a call, so that task does not end. After half a second, the timer
   calls ``_runtime/driver.py:Driver.end``, which has each ``_runtime/host.py:Feature`` end its
   iterators and wake its calls. ``flush()`` raises ``ClusterStoppedError``. If the program's block
   is still running because the transport has failed, the timer cancels it first.
5. Once all tasks have ended, ``_runtime/store/keeper.py:Keeper.close`` saves the last changes. It
   does not depend on step 4.
6. ``_api/running.py:run_cluster`` cancels the timer, and raises the member's error if there is one.
   In a stop that took less than half a second, it is this step that wakes the calls.

So whatever a call waits for must be woken by a feature's ``end``. ``tests/api/waits.py`` lists the
public waits, and a test fails if one is missing there.

Terms:

established
    Having found or founded a cluster. A ready member is established, and so is one that is only
    busy or draining.
catching up
    Joining, lacking a lease, or waiting for the store, the state or the expiring keys. Such a
    member refuses the calls of ``ask_owner``.
"""
