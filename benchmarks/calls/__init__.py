"""The parts of ``bench_calls.py``: its processes, and the ways in which it measures them."""
