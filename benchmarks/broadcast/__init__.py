"""The parts of ``bench_broadcast.py``: broadcasts on sockets and in the simulator."""
