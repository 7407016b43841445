"""A containerized program that reads the same environment variables as an agent."""

import asyncio
import os
import socket

from trio_gossip import open_member


async def main() -> None:
    async with open_member(
        os.environ.get("TRIO_GOSSIP_NAME") or socket.gethostname(),
        os.environ["TRIO_GOSSIP_BIND"],
        join=os.environ["TRIO_GOSSIP_JOIN"].split(),
        keyring=os.environ.get("TRIO_GOSSIP_KEYRING"),
        http=os.environ.get("TRIO_GOSSIP_HTTP"),  # /readyz, /livez, /metrics and the live page
    ) as cluster:
        with cluster.events() as events:  # your work goes here
            while True:
                print(*(member.name for member in cluster.members()), flush=True)
                await anext(events)


asyncio.run(main())
