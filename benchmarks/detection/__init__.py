"""The parts of ``bench_detection.py``: detection latency and false positives."""
