"""A server in two pools: the LAN pool of its data centre, and the WAN pool of all servers.

Usage: python two_pools.py DATACENTRE PORT LAN_SEED WAN_SEED. The WAN pool uses PORT + 1.
"""

from __future__ import annotations

import json
import sys
from contextlib import suppress
from functools import partial

import trio

from trio_gossip import AnswerError, Cluster, Config, Question, UnavailableError, open_member


def connect(lan: Cluster, wan: Cluster) -> None:
    """Register the handlers that forward requests from the LAN to other data centres."""

    @wan.answers("roles")
    async def roles_here(_: Question) -> bytes:
        roles = {member.tags["role"] for member in lan.members(tag="role")}
        return json.dumps(sorted(roles)).encode()

    @lan.answers("roles of")
    async def roles_there(question: Question) -> bytes:
        return await wan.ask_any({"dc": question.payload.decode()}, "roles", timeout=10)


async def roles_of(lan: Cluster, datacentre: str) -> list[str]:
    """Return the roles in a data centre. Raise GossipError if no local server can reach it."""
    # This outlasts the forwarded call, so that the server sees that one time out.
    response = await lan.ask_any("role=server", "roles of", datacentre.encode(), timeout=15)
    return json.loads(response)


async def show(lan: Cluster, wan: Cluster) -> None:
    """Print the roles in each data centre whenever the WAN pool changes."""
    with wan.events() as events:
        while True:
            for datacentre in sorted({member.tags["dc"] for member in wan.members(tag="dc")}):
                try:
                    print(datacentre, "has", *await roles_of(lan, datacentre), flush=True)
                except (UnavailableError, AnswerError) as error:
                    print(datacentre, "did not respond:", error, flush=True)
            await anext(events)


async def main(datacentre: str, port: int, lan_seed: int, wan_seed: int) -> None:
    """Run a server on loopback, as a member of both pools."""
    name = f"{datacentre}-{port}"
    open_pool = partial(open_member, name)
    lan_config = Config.lan(name=name, tags={"role": "server"})
    wan_config = Config.wan(name=name, tags={"dc": datacentre})
    here = "127.0.0.1"
    async with (
        open_pool(
            f"{here}:{port}", join=[f"{here}:{lan_seed}"], cluster=datacentre, config=lan_config
        ) as lan,
        open_pool(
            f"{here}:{port + 1}", join=[f"{here}:{wan_seed}"], cluster="wan", config=wan_config
        ) as wan,
    ):
        connect(lan, wan)
        await show(lan, wan)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        trio.run(main, sys.argv[1], *map(int, sys.argv[2:]))
