"""The parts of ``bench_floods.py``: the flooder, the flooded members and the report."""
