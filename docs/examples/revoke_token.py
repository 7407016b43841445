"""Revoke the token whose id is the argument, and fail if no server has confirmed that.

The script reads TRIO_GOSSIP_JOIN and TRIO_GOSSIP_KEY, and exits with 1 if it has reached no server.
"""

import asyncio
import os
import sys

from recipes import revoke

from trio_gossip import open_member

SCRIPT_TAGS = {"role": "script"}  # for every short-lived member


def check_not_alone(cluster):
    """Fail without a server, because a lone member may confirm its own writes."""
    if len(cluster.members()) == len(cluster.members(tag=SCRIPT_TAGS)):
        raise ConnectionError("the token is not revoked: no server was reached")


async def main(token_id):
    for variable in ("TRIO_GOSSIP_TAG", "TRIO_GOSSIP_META"):  # these describe a server
        os.environ.pop(variable, None)
    async with (
        asyncio.timeout(30),
        # The empty meta overrules that of a configuration file, which excludes tags.
        open_member(cluster="shop", tags=SCRIPT_TAGS, meta=b"", env=True) as cluster,
    ):
        check_not_alone(cluster)
        await revoke(cluster, token_id)
        check_not_alone(cluster)  # the last server may have failed meanwhile


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
    print("revoked")
