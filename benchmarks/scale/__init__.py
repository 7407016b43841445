"""The parts of ``bench_scale.py``: the workloads, their members and the report."""
