"""Three members in one process, on a network that exists only in memory."""

import trio

from trio_gossip import Config, MemberFailed, open_cluster
from trio_gossip_transports import MemoryNetwork


async def run_member(
    network: MemoryNetwork, name: str, seeds: list[str], *, task_status: trio.TaskStatus
) -> None:
    """Run a member until it is cancelled. It sends no leave message, so it appears to crash."""
    with trio.CancelScope() as scope:
        async with (
            network.transport(name) as transport,
            open_cluster(Config.local(name=name), transport) as cluster,
        ):
            await cluster.join(seeds)
            task_status.started((cluster, scope))
            await trio.sleep_forever()


async def main() -> list[str]:
    """Cancel one of three members, and return the first member's history of it."""
    network = MemoryNetwork(seed=1)
    async with trio.open_nursery() as nursery:
        a, _ = await nursery.start(run_member, network, "a", [])
        await nursery.start(run_member, network, "b", ["a:7946"])
        _, scope_of_c = await nursery.start(run_member, network, "c", ["a:7946"])
        with a.events() as events:
            await a.wait_member("c")
            await trio.sleep(1)  # lets the members connect to their neighbours
            scope_of_c.cancel()
            async for event in events:
                if isinstance(event, MemberFailed):
                    break
        history = a.explain("c").splitlines()
        nursery.cancel_scope.cancel()
    return history


if __name__ == "__main__":
    print("\n".join(trio.run(main)))
