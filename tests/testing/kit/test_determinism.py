"""Tests that a run depends only on its seed, across processes and hash seeds."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
import trio

from trio_gossip import Config, Transport, open_cluster
from trio_gossip.testing import GossipNetwork


def run_scenario(seed: int, *, loss: float = 0.1) -> GossipNetwork:
    """Run a scenario with varied traffic and faults."""
    network = GossipNetwork(seed, latency=(0.001, 0.02))

    async def main() -> None:
        async with network.clusters("alpha", "beta", "gamma", "delta", "epsilon") as clusters:
            with network.lossy(loss), network.reordering(0.1), network.duplicating(0.1):
                clusters[0].broadcast(b"hello")
                await network.run_for(5)
            with network.partitioned({"alpha", "beta"}, {"gamma", "delta", "epsilon"}):
                await clusters[0].wait_member("delta", state="failed")
            network.pause("beta")
            await network.crash("gamma")
            await network.run_for(10)
            network.resume("beta")
            restarted = await network.restart("gamma")
            clusters[3].send("gamma", b"again")
            with clusters[3].events():
                await restarted.send_reliable("delta", b"by stream")
            await network.run_for(10)

    network.run(main)
    return network


@pytest.mark.long
def test_the_same_seed_repeats_a_run_and_different_seeds_differ() -> None:
    first, again, other = run_scenario(1), run_scenario(1), run_scenario(2)
    assert first.trace.diff(again.trace) == ""
    assert first.digest() == again.digest() != other.digest()
    assert "the runs first differ at record" in first.trace.diff(other.trace)
    assert first.digest() != run_scenario(1, loss=0.2).digest()


@pytest.mark.long
def test_open_cluster_with_seeded_configs_is_deterministic() -> None:
    """The test kit documents this guarantee. Without seeds in the configs, runs differ."""

    async def server(config: Config, transport: Transport, seen: list[object]) -> None:
        async with open_cluster(config, transport) as cluster:
            with cluster.events() as events:
                await cluster.join(["a"])
                async for event in events:
                    seen.append((trio.current_time(), config.name, event))

    async def main(network: GossipNetwork) -> list[object]:
        seen: list[object] = []
        async with trio.open_nursery() as nursery:
            for number, name in enumerate(("a", "b", "c")):
                config = Config.lan(name=name, seed=100 * network.seed + number, incarnation=1)
                nursery.start_soon(server, config, network.transport(name), seen)
            await trio.sleep(5)
            with network.partition({"a"}, {"b", "c"}):
                await trio.sleep(30)
            await trio.sleep(30)
            nursery.cancel_scope.cancel()
        return seen

    first, again = (network.run(main, network) for network in (GossipNetwork(3), GossipNetwork(3)))
    assert len(first) > 10
    assert first == again


@pytest.mark.long
def test_a_run_does_not_depend_on_the_hash_seed() -> None:
    digests = set()
    for hash_seed in ("1", "2"):
        done = subprocess.run(
            [sys.executable, "-m", "tests.testing.kit.test_determinism"],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            timeout=120,
            check=True,
        )
        digests.add(done.stdout)
    assert digests == {f"{run_scenario(3).digest()}\n"}


SEEN: dict[str, str] = {}


@pytest.fixture
async def one(gossip_network):
    await trio.lowlevel.checkpoint()
    return 1


@pytest.fixture
async def two(gossip_network, nursery):
    nursery.start_soon(trio.sleep, 0.3)
    return 2


@pytest.mark.long
@pytest.mark.parametrize("attempt", range(4))
async def test_a_run_does_not_depend_on_earlier_fixtures_and_tasks(
    gossip_network, one, two, nursery, attempt
):
    # pytest-trio starts fixtures in an order that depends on memory addresses. This test also
    # starts more tasks on each attempt.
    async with trio.open_nursery() as before:
        for _ in range(7 * attempt):
            before.start_soon(trio.sleep, 0)
    async with gossip_network.clusters("a", "b", "c", "d", "e") as clusters:
        gossip_network.lossy(0.3)
        nursery.start_soon(gossip_network.run_for, 1)
        with clusters[0].events():
            async with trio.open_nursery() as inner:
                for cluster in clusters[1:]:
                    for _ in range(3):
                        inner.start_soon(cluster.send_reliable, "a", b"x")
        await gossip_network.run_for(3)
    digest = gossip_network.digest()
    assert SEEN.setdefault("digest", digest) == digest


if __name__ == "__main__":
    print(run_scenario(3).digest())
