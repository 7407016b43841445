"""Which acknowledgements a Socket.IO manager without a listener counts as unheard."""

import os
from contextlib import closing

import pytest

pytest.importorskip("socketio")

import socketio

from trio_gossip.contrib.socketio import GossipManager

pytestmark = [pytest.mark.sockets, pytest.mark.long]


def test_only_the_acknowledgement_of_a_client_of_this_very_process_is_heard():
    with closing(GossipManager(write_only=True, bind="127.0.0.1:0", leave_linger=0)) as manager:
        server = socketio.Server(async_mode="threading", client_manager=manager)
        server._send_eio_packet = lambda *_: None
        sid = manager.connect("client", "/")
        server.emit("confirm", to=sid, callback=print)
        assert manager.counters == {}

        server.emit("confirm", to="another server's client", callback=print)
        assert manager.counters == {"unheard": 1}

        manager._server_pid = os.getppid()  # as in a job that the server has forked
        server.emit("confirm", to=sid, callback=print)
        assert manager.counters == {"unheard": 2}
