"""Jobs that send their number as their last act. As a script, this forks for each of them."""

import asyncio
import os
import sys

import socketio
from asgiref.sync import async_to_sync

from trio_gossip.contrib.channels import GossipChannelLayer
from trio_gossip.contrib.socketio import AsyncGossipManager, GossipManager

OPTIONS = {"bind": "127.0.0.1:0", "join": [os.environ["SEED"]]}

layer = GossipChannelLayer(**OPTIONS)
manager = GossipManager(write_only=True, **OPTIONS)
async_manager = AsyncGossipManager(write_only=True, **OPTIONS)
server = socketio.Server(async_mode="threading", client_manager=GossipManager(**OPTIONS))


def group_send(number):
    async_to_sync(layer.group_send)("g", {"value": number})


JOBS = [
    group_send,
    lambda number: asyncio.run(layer.group_send("g", {"value": number})),
    lambda number: manager.emit("e", number, room="g"),
    lambda number: asyncio.run(async_manager.emit("e", number, room="g")),
    lambda number: server.emit("e", number, room="g"),
]

if __name__ == "__main__":
    import trio_gossip._api.blocking.start  # noqa: F401 - or each job would import it

    for number in range(int(sys.argv[1])):
        if not (pid := os.fork()):
            JOBS[number % len(JOBS)](number)
            os._exit(0)
        assert os.waitpid(pid, 0) == (pid, 0)
