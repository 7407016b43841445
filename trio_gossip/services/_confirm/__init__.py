"""``cluster.confirm``, sans-IO: whether a call returns, waits or raises.

``gaps.py`` lists what can keep a call from returning, and decides from that. ``findings.py`` finds
the gaps of this member and of expiring keys, and ``_state/receipts.py`` those of state.
With a quorum, ``roster.py`` detects members that the writer has not heard of, and ``copies.py``
finds the gaps of the peers' stores. ``lifetimes.py`` tells which expiring keys a wrong clock
hides. ``_runtime/confirm.py`` does the waiting.

Terms:

gap
    A reason why one member keeps a call of ``confirm`` from returning.
receipt
    A peer's proof that it can read a record of the state, or a newer one of the same key.
roster
    A hash of the processes that a member lists as live.
settled
    Of a write: covered by a call of ``confirm`` that has returned. Members that join later fetch it
    before they are ready, so no later call asks for it.
"""
