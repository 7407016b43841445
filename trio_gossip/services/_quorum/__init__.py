"""The setting ``quorum``, sans-IO: which listed hosts respond, and the lease that follows.

``lease.py`` decides whether a member may serve, and ``hosts.py`` which machines the entries stand
for. ``_runtime/quorum.py`` pings them, and holds back readiness.
"""
