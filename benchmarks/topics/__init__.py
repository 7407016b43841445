"""The parts of ``bench_topics.py``: the publisher and subscriber processes."""
