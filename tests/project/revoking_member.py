"""A member that revokes and checks tokens.

The argument is a JSON object with the arguments of ``open_member``. Each line of the input is a
command, and gets one line of JSON in response.
"""

import json
import sys

import trio

import trio_gossip
from trio_gossip import PeerUnreachableError, open_member

PATIENCE = 60
"""Timeout in seconds for each command. It only catches hangs."""


class Commands:
    def __init__(self, cluster):
        self._cluster = cluster
        self._revoked = cluster.expiring("revoked", ttl=3600)

    async def code(self):
        return trio_gossip.__file__

    async def wait_members(self, count):
        with self._cluster.events() as events:
            while len(self._cluster.members()) != int(count):
                await anext(events)

    async def revoke(self, token):
        """Write a token to the map and to the shared state, and return the late members."""
        self._cluster.shared.set_json(token, True)
        self._revoked.set_json(token, True)
        try:
            return await self._revoked.flush()
        except PeerUnreachableError as error:
            return str(error)

    async def wait_shared(self, token):
        while self._cluster.shared.get_json(token) is None:
            await trio.sleep(0.05)

    async def check(self, token):
        if not self._cluster.is_ready:
            return "unready"
        return "rejected" if self._revoked.get_json(token) else "accepted"

    async def first_read(self, token):
        """Return what the map and the shared state hold as soon as the member is ready."""
        await self._cluster.wait_ready()
        return [self._revoked.get_json(token), self._cluster.shared.get_json(token)]


async def main(arguments):
    async with open_member(**arguments) as cluster:
        commands = Commands(cluster)
        while line := await trio.to_thread.run_sync(sys.stdin.readline):
            name, *words = line.split()
            with trio.fail_after(PATIENCE):
                result = await getattr(commands, name)(*words)
            print(json.dumps(result), flush=True)


if __name__ == "__main__":
    trio.run(main, json.loads(sys.argv[1]))
