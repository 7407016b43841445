"""Stopping a member in one of several ways."""

import trio


async def stop(network, *members):
    """Stop members gracefully, all at once."""

    async def leave(member):
        await member.leave()
        await network.crash(member)

    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(leave, member)
