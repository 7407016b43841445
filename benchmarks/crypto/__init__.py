"""The parts of ``bench_crypto.py``: the measurements that use a network."""
