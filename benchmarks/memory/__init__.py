"""The worker process of ``bench_memory.py``."""
