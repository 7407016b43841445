"""Revoke the token whose id is the argument, and fail if no other member has confirmed that."""

import asyncio
import sys
from contextlib import suppress

from recipes import revoke

from trio_gossip import open_member


def check_not_alone(cluster):
    """Fail without peers, where flush has nobody to wait for and names nobody."""
    if len(cluster.members()) < 2:
        raise ConnectionError("the token is not revoked: no other member was reached")


async def wait_ready(cluster):
    """Wait for readiness, but not for a lost quorum: revoke then writes before it raises."""
    with suppress(TimeoutError):
        async with asyncio.timeout(10 if cluster.config.quorum else None):
            await cluster.wait_ready()


async def main(token_id):
    async with asyncio.timeout(30), open_member(cluster="shop", env=True) as cluster:
        await wait_ready(cluster)
        check_not_alone(cluster)
        await revoke(cluster, token_id)
        check_not_alone(cluster)  # the last peer may have failed meanwhile


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
    print("revoked")
