"""Singleton and periodic jobs, and the ownership of keys.

``calls.py`` calls a job's function when its duty says so, in a task or a thread (``function.py``,
``threads.py``). With many jobs, the calls wait in line (``pace.py``). ``ranking.py`` ranks the
owners of a key, and ``_process/executor_work.py`` finds the threads that a cancelled job has left
running. ``waiting.py`` reports a wait for silent hosts, and ``forgotten.py`` ends it on request.

``writes.py`` delivers the writes of a job that moves, and ``once_writes.py`` those of a once-only
job.

Following a job, with paths relative to ``trio_gossip/``:

Members ``a`` and ``b`` both call ``add_every("report", 60, report)``, and ``a`` ranks higher for
that key.

1. ``_runtime/jobs/added.py:AddedJobs.add`` starts a task that offers the job. The task creates a
   *duty*, here a ``services/_jobs/periodic.py:PeriodicDuty``, and
   ``services/_jobs/board.py:Board.offer`` writes the offer into the member's table.
2. ``services/_jobs/service.py:Jobs`` sends the table's changes to each peer, until the peer has
   acknowledged them.
3. On ``a``, ``services/_jobs/board.py:Board.decide`` sees that every member has the offer, and that
   nobody ranks higher. It claims the job with a new fencing token. Once the members that have the
   job have acknowledged the claim, and none reports a rival, ``a`` is the runner.
4. When a period is due, ``services/_jobs/periodic.py:PeriodicDuty.advance`` announces that in the
   job's record, and waits for the acknowledgements. A peer that knows a later period sends its own
   record first, so a runner that was paused repeats nothing.
5. ``_runtime/jobs/calls.py:JobCalls._run`` saves the record if there is a store, and calls the
   function through ``_runtime/jobs/function.py:JobFunction``: an async one in the program's event
   loop, a plain one in a thread.
6. ``services/_jobs/periodic.py:PeriodicDuty.end`` writes the outcome into the record, which reaches
   ``b`` as in step 2.

If ``a`` fails, ``_runtime/jobs/runners.py:Runners.sync_members`` tells the board of ``b``, which
continues at step 3 with the record that it has. If ``a`` leaves, it finishes its run and delivers
its writes before it releases the claim. ``docs/guides/jobs.md`` has the rules.

Terms:

record
    Of a job: its replicated history, with the highest token, the last period and the last outcome.
serial
    A number that is generated like a fencing token, and orders the events in a record.
duty
    The state machine of one call that offers a job.
"""
