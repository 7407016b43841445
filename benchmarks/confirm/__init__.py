"""The worker of ``bench_confirm.py``."""
