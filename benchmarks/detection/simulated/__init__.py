"""The simulated part of ``bench_detection.py``: real engines in virtual time."""
