"""A newcomer on a far or thin line fetches the shared keys once."""

import random
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
import trio

from tests.runtime.state_holds import counter, fill
from tests.slow_lines import slow_lines
from trio_gossip.engine._streams.requests import _StateResponder
from trio_gossip.services._state import reconcile
from trio_gossip_transports import Keyring

pytestmark = pytest.mark.long

KEYS = 50
VALUE_BYTES = 10_000


async def slow_down(network, lines, mbit):
    await trio.sleep(30)  # until gossip has nothing left to bring
    network.set_faults(latency=0.075)
    lines.mbit = mbit
    lines.bytes_sent = 0


@asynccontextmanager
async def holders(network, monkeypatch, mbit, **settings):
    """Run ``a`` and ``b`` with the same keys, and yield the lines once they have become slow."""
    monkeypatch.setattr("tests.slow_lines.SEGMENT_SECONDS", 0.25)
    lines = slow_lines(monkeypatch)
    async with network.clusters("a", "b", **settings) as (a, _):
        fill(a, KEYS, VALUE_BYTES)
        await slow_down(network, lines, mbit)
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


@pytest.mark.history(4)
async def test_another_peer_supplies_the_keys_if_the_source_is_lost(
    gossip_network, monkeypatch, gossip_seed
):
    rng = random.Random(gossip_seed)
    async with (
        holders(gossip_network, monkeypatch, rng.uniform(0.1, 0.3)),
        gossip_network.cluster("new", join="a") as new,
    ):
        await trio.sleep(rng.uniform(0, 8))
        assert not new.is_ready
        if gossip_seed % 2:
            await gossip_network.crash("a")
        else:
            gossip_network.partition(["a"], ["b", "new"])
        await wait_for_keys(new)


@pytest.mark.parametrize(("mbit", "seed"), [(0.1, "a"), (0.25, "b")])
async def test_a_newcomer_with_the_first_store_receives_the_keys_once(
    gossip_network, monkeypatch, mbit, seed
):
    async with (
        holders(gossip_network, monkeypatch, mbit) as lines,
        gossip_network.cluster("new", join=seed, store="new.db") as new,
    ):
        await wait_for_keys(new)
        await trio.sleep(30)
        assert lines.bytes_sent < 1.2 * KEYS * VALUE_BYTES


async def save_keys(network, name, count):
    """Run a member alone, and leave its keys in ``gossip.db`` on its host."""
    async with network.cluster(name, store="gossip.db") as member:
        fill(member, count, VALUE_BYTES)
        await trio.sleep(5)  # until the keys are saved


async def wait_for_first_chunk(member):
    with trio.fail_after(30):
        while not any(item.key.startswith("a/") for item in member.shared.items()):
            await trio.sleep(0.1)


async def test_keys_that_only_the_newcomer_has_do_not_wait_for_the_end_of_its_fetch(
    gossip_network, monkeypatch
):
    lines = slow_lines(monkeypatch)
    async with gossip_network.cluster("a") as a, gossip_network.cluster("new") as new:
        fill(a, KEYS, VALUE_BYTES)
        await slow_down(gossip_network, lines, 1)
        fill(new, 2, VALUE_BYTES)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(new.join, [a.local.address])
            await wait_for_first_chunk(new)
            assert len(a.shared.items()) == KEYS + 2


async def test_a_long_value_that_is_written_during_the_fetch_is_there_at_readiness(
    gossip_network, monkeypatch
):
    lines = slow_lines(monkeypatch)
    async with gossip_network.cluster("a") as a:
        a.shared.set("early", b"v")
        async with gossip_network.cluster("new", join="a", store="gossip.db"):
            await trio.sleep(5)  # until the key is saved
        fill(a, KEYS, VALUE_BYTES)
        await slow_down(gossip_network, lines, 1)
        async with gossip_network.cluster("new", join="a", store="gossip.db") as new:
            await wait_for_first_chunk(new)
            a.shared.set("late", bytes(VALUE_BYTES))
            await new.wait_ready()
            assert new.shared.get("late") is not None


async def test_a_writer_is_warned_of_long_values_in_a_store_that_it_has_replaced(gossip_network):
    await save_keys(gossip_network, "old", 3)
    async with gossip_network.cluster("a") as a:
        for number in range(3):
            a.shared.set(f"old/{number}", b"default")
        await trio.sleep(5)
        async with gossip_network.cluster("old", join="a", store="gossip.db"):
            await trio.sleep(5)
            assert counter(a, "state_replaced_unseen") == 3


async def test_a_foreign_store_names_only_its_own_keys_if_a_lone_member_joins_it(
    gossip_network, caplog
):
    await save_keys(gossip_network, "foreign", 1)
    async with gossip_network.cluster("a", store="gossip.db") as a:
        fill(a, 1)
        await trio.sleep(5)
        async with gossip_network.cluster("foreign", store="gossip.db") as foreign:
            await a.join([foreign.local.address])
            await trio.sleep(5)
    assert "its shared keys ('foreign/0')" in caplog.text


async def test_small_values_fill_a_chunk(gossip_network, monkeypatch):
    async with gossip_network.cluster("a") as a:
        fill(a, 700, 10)
        encode_chunk = Mock(wraps=reconcile.encode_chunk)
        monkeypatch.setattr(reconcile, "encode_chunk", encode_chunk)
        async with gossip_network.cluster("new", join="a") as new:
            await new.wait_ready()
            assert encode_chunk.call_count == 1


async def write_disk(network, name, keys):
    async with network.cluster(name, store="db") as member:
        fill(member, keys, VALUE_BYTES)
        await trio.sleep(3)


@pytest.mark.history(2)
async def test_new_disks_that_fetch_through_each_other_call_no_store_foreign(
    gossip_network, monkeypatch
):
    network = gossip_network
    lines = slow_lines(monkeypatch)
    await write_disk(network, "a", 2 * KEYS)
    async with network.cluster("b", store="db") as b, network.cluster("c", store="db") as c:
        await slow_down(network, lines, 1)
        async with network.cluster("a", store="db") as a, trio.open_nursery() as joins:
            joins.start_soon(b.join, [a.local.address])
            await trio.sleep(4)
            await c.join([b.local.address])
            await trio.sleep(30)
            assert len(c.shared.items()) == 2 * KEYS
            assert not any(counter(member, "store_foreign") for member in (a, b, c))


@pytest.mark.history(2)
async def test_a_foreign_store_is_reported_while_a_new_disk_fetches(gossip_network, monkeypatch):
    network = gossip_network
    seed = "new" if network.seed % 2 else "a"
    await write_disk(network, "foreign", 1)
    async with (
        holders(network, monkeypatch, 0.5, store="db"),
        network.cluster("new", store="db", join="a") as new,
    ):
        await trio.sleep(1)
        assert not new.is_ready
        async with network.cluster("foreign", store="db", join=seed) as foreign:
            await trio.sleep(60)
            assert len(new.shared.items()) == KEYS + 1
            assert counter(foreign, "store_foreign") == 1
