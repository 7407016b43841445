"""The processes of ``bench_overload.py``."""
