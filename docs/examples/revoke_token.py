"""Revoke the token whose id is the argument, and fail if no server has confirmed that."""

import asyncio
import os
import sys
from contextlib import suppress

from recipes import SCRIPT_TAGS, other_servers, revoke

from trio_gossip import open_member


def check_not_alone(cluster):
    """Fail without a server, because flush then succeeds too."""
    if not other_servers(cluster):
        raise ConnectionError("the token is not revoked: no server was reached")


async def wait_for_quorum(cluster):
    """Wait for a quorum, but not for a lost one: revoke then writes before it raises."""
    if cluster.config.quorum:
        with suppress(TimeoutError):
            await asyncio.wait_for(cluster.wait_ready(), 10)


async def main(token_id):
    for variable in ("TRIO_GOSSIP_TAG", "TRIO_GOSSIP_META"):  # these describe a server
        os.environ.pop(variable, None)
    async with (
        asyncio.timeout(30),
        # The empty meta overrules that of a configuration file, which excludes tags.
        open_member(cluster="shop", tags=SCRIPT_TAGS, meta=b"", env=True) as cluster,
    ):
        await wait_for_quorum(cluster)
        check_not_alone(cluster)
        await revoke(cluster, token_id)
        check_not_alone(cluster)  # the last server may have failed meanwhile


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
    print("revoked")
