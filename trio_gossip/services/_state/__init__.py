"""Replicated key-value state: eventually consistent, and the last writer wins.

``docs/internals/state_replication.md`` has the rules. ``service.py`` joins the parts:
``spreading.py`` gossips records and fetches long ones, ``responder.py`` answers requests, and
``clocks.py`` stamps writes and deals with wrong clocks. ``catch_up.py`` decides whether a member
lacks the state, with ``ages.py``, ``holders.py``, ``newcomer.py`` and ``unread.py``.
``lineage.py`` warns of old and foreign stores. For ``confirm``,
``journal.py`` lists the local writes, ``receipts.py`` asks the peers for them, and ``debtor.py``
tracks what one peer has proved.

``tests/services/state/test_schedules.py`` breaks each rule on purpose. ``test_shared.py`` and
``test_stored.py`` beside it check shared keys in random histories, and
``tests/runtime/store/absences.py`` plays the return of old files.

Terms:

behind
    Having reason to doubt the local copy of the state, and not yet having fetched it from a peer.
lineage
    Of a member's shared keys: the installation that they come from (origin), and the newest
    deletion that it has forgotten (horizon).
"""
