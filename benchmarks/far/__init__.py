"""The link and the processes of ``bench_replicas.py``."""
