"""A newcomer on a far or thin line fetches the shared keys once."""

import random
from contextlib import asynccontextmanager

import pytest
import trio

from tests.runtime.state_holds import counter, fill
from tests.slow_lines import slow_lines
from trio_gossip.engine._streams.requests import _StateResponder
from trio_gossip_transports import Keyring

pytestmark = pytest.mark.long

KEYS = 50
VALUE_BYTES = 10_000


@asynccontextmanager
async def holders(network, monkeypatch, mbit, **settings):
    """Run ``a`` and ``b`` with the same keys, and yield the lines once they have become slow."""
    lines = slow_lines(monkeypatch)
    async with network.clusters("a", "b", **settings) as (a, _):
        fill(a, KEYS, VALUE_BYTES)
        await trio.sleep(30)  # until gossip has nothing left to bring
        network.set_faults(latency=0.075)
        lines.mbit = mbit
        lines.bytes_sent = 0
        yield lines


async def wait_for_keys(member):
    with trio.fail_after(300):
        await member.wait_ready()
    assert len(member.shared.items()) == KEYS


@pytest.mark.parametrize(
    ("mbit", "seeds", "settings"),
    [
        pytest.param(100, ["a", "b"], {}, id="two seeds"),
        pytest.param(0.25, ["a"], {}, id="thin"),
        pytest.param(0.1, ["a"], {"keyring": Keyring([bytes(32)])}, id="slow records"),
        pytest.param(0.25, ["a"], {"push_pull_interval": 3, "summaries": False}, id="push/pull"),
    ],
)
async def test_a_newcomer_receives_the_keys_once(
    gossip_network, monkeypatch, mbit, seeds, settings
):
    async with (
        holders(gossip_network, monkeypatch, mbit, **settings) as lines,
        gossip_network.cluster("new", join=seeds, **settings) as new,
    ):
        await wait_for_keys(new)
        assert lines.bytes_sent < 1.2 * KEYS * VALUE_BYTES


async def test_a_transfer_goes_on_if_the_peer_closes_after_each_response(
    gossip_network, monkeypatch
):
    def close(session, exchange):
        session._streams.close(exchange)

    monkeypatch.setattr(_StateResponder, "writable", close)
    async with (
        holders(gossip_network, monkeypatch, 100),
        gossip_network.cluster("new", join="a") as new,
    ):
        await wait_for_keys(new)
        assert counter(new, "state_exchange_failed") == 0


@pytest.mark.parametrize("seed", range(4))
async def test_another_peer_supplies_the_keys_if_the_source_is_lost(
    gossip_network, monkeypatch, seed
):
    rng = random.Random(seed)
    async with (
        holders(gossip_network, monkeypatch, rng.uniform(0.1, 0.3)),
        gossip_network.cluster("new", join="a") as new,
    ):
        await trio.sleep(rng.uniform(0, 8))
        assert not new.is_ready
        if seed % 2:
            await gossip_network.crash("a")
        else:
            gossip_network.partition(["a"], ["b", "new"])
        await wait_for_keys(new)
