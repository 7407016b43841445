"""The parts of ``bench_expiring.py`` and ``bench_writes.py``: the workers of each contender."""
