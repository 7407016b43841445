"""Adapters that replace a framework's message broker with topics. Each needs a package extra.

``_member.py`` starts and stops the member of either adapter, or borrows the program's.
``_start.py`` waits for the keys before the program gets that member. ``_link.py`` publishes and
receives messages of any size, and ``_delivery.py`` decides who waits for delivery.
``_router.py`` has the groups and channels (``_channel.py``), and ``_rooms.py`` the topics of
Socket.IO. ``tests/contrib/test_oracle.py`` compares both adapters with Redis.
"""
