"""The worker of ``bench_rate_limit.py``."""
