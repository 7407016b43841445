"""The parts of ``bench_exchange.py``: the plot."""
