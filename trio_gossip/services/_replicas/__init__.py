"""The sans-IO side of ``cluster.replicate``: deltas travel on a topic, and snapshots in calls.

``wire.py`` has the names and payloads. ``search.py`` chooses a peer from the responses to a search.
``repairs.py`` decides when a holder exchanges snapshots, with whom, and what it announces.
"""
