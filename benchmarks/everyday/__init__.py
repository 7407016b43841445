"""The parts of ``bench_everyday.py``: the worker process of each contender."""
