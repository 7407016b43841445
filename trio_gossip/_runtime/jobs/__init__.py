"""Singleton and periodic jobs, and the ownership of keys.

``calls.py`` calls a job's function when its duty says so, in a task or a thread (``function.py``,
``threads.py``). With many jobs, the calls wait in line (``pace.py``). ``ranking.py`` ranks the
owners of a key, and ``_process/executor_work.py`` finds the threads that a cancelled job has left
running.
"""
