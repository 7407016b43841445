"""Rounds and hints: when the peers of a large cluster learn of subscriptions and of presence.

Terms:

round
    The interval in which a member of a large cluster sends its subscriptions and presence to all
    peers.
hint, home
    A datagram that offers or wants a topic or room; one of the two members that match those of a
    key.
"""
