"""The tasks behind ``cluster.expiring``.

``mesh.py`` runs the connections, and is idle until some member writes a key. ``key_wait.py`` keeps
a member unready while it may lack keys, and ``skipping.py`` keeps the peers that a flush skips.
``alone.py`` warns of writes that no peer has got.

``tests/runtime/expiring/histories.py`` plays random deploys, splits and wrong clocks, and
``fault_histories.py`` beside it cut links, closed ports and pauses.

Following a write, with paths relative to ``trio_gossip/``:

Member ``a`` sets a key of an expiring map, and awaits ``flush()``. Like RPC, this runs beside the
engine.

1. ``_runtime/expiring/maps.py:ExpiringMaps.put`` checks the write, and
   ``services/_expiring/replica.py:ExpiringReplica.write`` stores it as a row of bytes with a
   deadline. Any thread may do this, and may read the key at once.
2. In the member's thread, ``_runtime/expiring/mesh.py:Mesh.push`` takes the new rows, and
   ``services/_expiring/channels.py:send_writes`` queues them on the connection to each peer. For a
   link that is busy, ``services/_expiring/backlog.py:Backlog`` keeps only each key's name.
3. ``_runtime/expiring/maps.py:ExpiringMaps.flush`` queues a numbered *mark* behind the writes, on
   every connection.
4. On ``b``, ``services/_expiring/channels.py:Receiver.on_record`` passes the rows to
   ``services/_expiring/replica.py:ExpiringReplica.merge_untrusted``, where the newer row wins.
   Watchers learn of the change, and ``b`` acknowledges the mark. Nobody forwards a write.
5. On ``a``, ``flush`` returns once each peer has acknowledged the mark or has failed.
   ``services/_expiring/patience.py`` decides when to skip a live peer that confirms nothing.
6. At the deadline nothing is sent. Each member's reads ignore the row, and
   ``services/_expiring/replica.py:ExpiringReplica.collect`` drops it later.

Every new connection begins with a comparison of digests, which repairs what a peer has missed. A
member that may lack keys is not ready until then.
"""
