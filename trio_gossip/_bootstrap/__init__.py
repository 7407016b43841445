"""Setup of a member in one call: sockets, encryption, seeds and signal handling.

``own_transport.py`` handles the ``transport`` argument of ``open_member``. Encryption and TLS wrap
such a transport as they wrap ours: both are subclasses of ``TransportWrapper``.
"""
