"""The sans-IO side of ``cluster.replicate``: deltas travel on a topic, and snapshots in calls.

``wire.py`` has the names and payloads. ``search.py`` chooses a peer from the responses to a search.
``loading.py`` decides whether a member that has obtained no snapshot may start without one.
``repairs.py`` decides when a holder exchanges snapshots, with whom, and what it announces.
``saving.py`` decides when a member saves the state in its store, and what that replaces.
``backlog.py`` has the queues of a replica on memberlist's wire, and the states that it may skip.

Terms:

holder, heir
    Of a replica: a member that has loaded its state; the member that merges the state of one that
    stops.
pause, rest
    Of a saved replica: the time between two looks at the store; leaving a save to a peer that has
    just made one.
"""
