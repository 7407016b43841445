"""The parts of ``bench_expiring.py``: the worker process of each contender."""
