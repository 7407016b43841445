"""The link and the processes of ``bench_far.py`` and ``bench_replicas.py``."""
