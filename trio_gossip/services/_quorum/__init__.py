"""The setting ``quorum``, sans-IO: which listed hosts respond, and the lease that follows.

``lease.py`` decides whether a member may serve, and ``hosts.py`` which machines the entries stand
for. ``_runtime/quorum.py`` pings them, and holds back readiness.

``survey.py`` asks the peers for their settings, in the datagrams of ``wire.py``, and
``mismatches.py`` judges them. Only the survey runs inside the engine.
"""
