"""The link and the processes of ``bench_far.py``."""
