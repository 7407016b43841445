"""A replica on memberlist's wire, which takes the place of a Go program's ``Delegate``.

The snapshot follows the table in each push/pull, and a delta is a user message. Neither has a name,
so a member has one replica. A peer that replies with a state counts as a holder. One that replies
without has no replica, or still loads.

``replicator.py`` starts the other parts, loads and hands over. ``state.py`` takes the snapshots and
merges what arrives, ``publisher.py`` sends the deltas, and ``peers.py`` opens exchanges. The
engine's side is ``engine/_anti_entropy/user_state.py``.
"""
