"""The I/O side of RPC: connections, handler tasks, load balancing and routing.

Following a call, with paths relative to ``trio_gossip/``:

Member ``a`` calls a handler on member ``b``. RPC runs beside the engine, outside of its turns.

1. ``_api/calls.py:CallsMixin.ask`` looks the member up. For ``ask_any``,
   ``_runtime/rpc/choice.py:choose`` picks it, and ``_runtime/rpc/balancer.py:Balancer`` moves on to
   another if it refuses. For ``ask_owner``, ``_runtime/rpc/owner.py:OwnerRouter`` does both, or
   with ``wait``, ``_runtime/rpc/owner_wait.py:WaitingOwnerRouter``.
2. ``_runtime/rpc/client.py:RpcClient.start_call`` opens a
   ``_runtime/rpc/connection.py:Connection`` to ``b``, or reuses it: calls are multiplexed. The
   sans-IO ``services/_rpc/caller.py:Caller.call`` encodes the request, and
   ``_runtime/pump.py:Pump`` moves the bytes.
3. On ``b``, ``_runtime/streams.py:StreamTasks`` feeds a new stream to the engine.
   ``engine/_components.py:Accepting.frame`` reads the opening frame, and the engine gives the
   stream up with a ``HandOver`` output. ``_runtime/rpc/server.py:RpcServer.serve`` takes it.
4. The sans-IO ``services/_rpc/responder.py:Responder.on_header`` reserves a slot of the handler and
   memory for the request, or refuses the call as busy.
5. ``_runtime/rpc/server.py:RpcServer.call`` runs the handler in a task, and
   ``services/_rpc/responder.py:Responder.finish`` queues the response.
6. On ``a``, ``services/_rpc/caller.py:Caller.on_frame`` matches the response to the call, and
   ``ask`` returns.

If the connection breaks, or the detector declares ``b`` failed, the pending calls raise
``PeerUnreachableError``. ``_runtime/rpc/deadlines.py:Deadline`` covers all attempts of a call, and
tells a timeout from a cancellation. Concurrent requests come with stamps. Just before step 5,
``services/_rpc/lateness.py:Lateness.judge`` may send a late call back, and
``services/_rpc/caller.py:Caller.send_again`` then repeats its request. If calls time out while
``_runtime/rpc/crowd.py:Crowd`` sees threads compute, ``services/_rpc/admission.py:Admission`` has
step 4 refuse the surplus. After an outage,
``_runtime/renewal.py:Renewal`` has the owner of each silent connection replace it.

A streaming call is an ordinary call whose items precede its response. The handler puts them into a
``services/_rpc/items.py:Outlet``, and the reader takes them in batches from a
``services/_rpc/items.py:Inlet``, each in its own thread. A ``services/_rpc/window.py:Window`` for
each stream pauses the handler. ``_runtime/rpc/streaming.py:receive_items`` turns any ``ask`` into
such a call.

Terms:

stamp
    The times at which a request was sent and at which its caller gives up. A server *sheds* a call
    by sending it back before that deadline.
"""
