"""A server in two pools: the LAN of its data centre, and the WAN of the servers of all.

Usage: python two_pools.py DATACENTRE PORT LAN_SEED WAN_SEED. The WAN has the next port after PORT.
"""

from __future__ import annotations

import json
import sys
from functools import partial

import trio

from trio_gossip import Cluster, Config, GossipError, Question, open_member


def connect(lan: Cluster, wan: Cluster) -> None:
    """Let the members of each data centre ask about the others."""

    @wan.answers("roles")
    async def roles_here(_: Question) -> bytes:
        roles = {member.tags["role"] for member in lan.members(tag="role")}
        return json.dumps(sorted(roles)).encode()

    @lan.answers("roles of")
    async def roles_there(question: Question) -> bytes:
        return await wan.ask_any({"dc": question.payload.decode()}, "roles")


async def roles_of(lan: Cluster, datacentre: str) -> list[str]:
    """Every member of a LAN can ask; raises if no server reaches that data centre."""
    return json.loads(await lan.ask_any("role=server", "roles of", datacentre.encode()))


async def show(lan: Cluster, wan: Cluster) -> None:
    """Print what the other data centres say, whenever servers come or go."""
    with wan.events() as events:
        while True:
            for datacentre in sorted({member.tags["dc"] for member in wan.members(tag="dc")}):
                try:
                    print(datacentre, "has", *await roles_of(lan, datacentre), flush=True)
                except GossipError as error:
                    print(datacentre, "says nothing:", error, flush=True)
            await anext(events)


async def main(datacentre: str, port: int, lan_seed: int, wan_seed: int) -> None:
    """Be a server on loopback, in both pools."""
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
    trio.run(main, sys.argv[1], *map(int, sys.argv[2:]))
