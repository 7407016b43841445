"""The worker of ``bench_saving.py``."""
