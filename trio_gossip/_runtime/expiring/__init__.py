"""The tasks behind ``cluster.expiring``.

``mesh.py`` runs the connections, and is idle until some member writes a key. ``key_wait.py`` keeps
a member unready while it may lack keys, and ``skipping.py`` keeps the peers that a flush skips.

``tests/runtime/expiring/histories.py`` plays random deploys, splits and wrong clocks, and
``fault_histories.py`` beside it cut links, closed ports and pauses.
"""
