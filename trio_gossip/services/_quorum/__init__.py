"""The setting ``quorum``, sans-IO: which listed hosts respond, and the lease that follows.

``lease.py`` decides whether a member may serve, and ``hosts.py`` which machines the entries stand
for. ``_runtime/quorum.py`` pings them, and holds back readiness.

``survey.py`` asks the peers for their settings, in the datagrams of ``wire.py``, and
``mismatches.py`` judges them. Only the survey runs inside the engine.

Terms:

lease
    With the setting ``quorum``: the time for which a member may serve, because most of the listed
    hosts have acked its pings. A *lapse* is a time without one.
survey
    The comparison of a member's ``quorum`` and lease with those of its peers. It only reports.
witness
    A member that responds for a listed host when a lease is granted. The lease's holder fetches its
    data before it serves.
"""
