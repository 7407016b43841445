"""Expiring maps: their records, a replica, and the connections that replicate it.

``replica.py`` holds the records as bytes, which any thread reads and writes, and ``room.py`` has
their limits. It keeps their sums in ``digests.py``, and their next stages in ``timers.py``.
``channels.py`` pushes and compares them with the framing of topics. ``backlog.py`` keeps the
writes that wait for a busy link, ``patience.py`` decides how long to wait for a peer that confirms
nothing, and ``intake.py`` when a member has caught up.
"""
