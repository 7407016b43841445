"""Gossip delivers each record many times, and only the first copy costs work."""

from unittest.mock import Mock

import pytest
import trio

from tests.services.state.world import StateWorld
from trio_gossip.services._state import plane, service, spreading
from trio_gossip.testing import GossipNetwork


def spy(monkeypatch, module, name):
    """Count the calls of a function."""
    counted = Mock(wraps=getattr(module, name))
    monkeypatch.setattr(module, name, counted)
    return counted


@pytest.mark.long
@pytest.mark.parametrize("kind", ["state", "shared"])
def test_each_key_of_a_burst_is_encoded_once_and_decoded_once_per_member(monkeypatch, kind):
    keys = 200

    async def burst():
        async with network.clusters(*"abcdef") as (writer, *others):
            await trio.sleep(5)
            encoded = spy(monkeypatch, plane, "encode_update")
            decoded = spy(monkeypatch, service, "parse_update_untrusted")
            for number in range(keys):
                getattr(writer, kind).set(f"key-{number}", b"here")
            await trio.sleep(3)
            assert [len(getattr(each, kind).items()) for each in others] == [keys] * 5
            assert encoded.call_count == keys
            assert decoded.call_count == keys * len(others)

    network = GossipNetwork(0, latency=(0.0002, 0.001))
    network.run(burst)


def test_a_copy_of_a_held_record_is_counted_without_being_decoded(monkeypatch, scope):
    world = StateWorld()
    world.write("a", "k", b"1", scope)
    decoded = spy(monkeypatch, service, "parse_update_untrusted")
    world.gossip("a", "b", "b", "b")
    assert decoded.call_count == 1
    assert world.hosts["b"].counters["state_old"] == 2


def test_a_copy_of_a_record_that_was_dropped_is_stored_again(scope):
    world = StateWorld()
    world.write("a", "k", b"1", scope)
    (payload,) = world.hosts["a"].broadcasts.values()
    world.gossip("a", "b")
    (slot,) = world.replica("b", scope).slots.held
    world.replica("b", scope).drop(slot)
    world.services["b"].news_untrusted(payload, "a")
    assert world.get("b", "k", scope=scope) == b"1"


def test_only_the_latest_gossiped_records_are_remembered(monkeypatch, scope):
    monkeypatch.setattr(spreading, "GOSSIPED_MAX", 2)
    world = StateWorld()
    for key in "xyz":
        world.write("a", key, b"1", scope)
    decoded = spy(monkeypatch, service, "parse_update_untrusted")
    world.gossip("a", "b", "a")
    assert decoded.call_count == 3 + 1


def test_a_record_over_the_local_packet_limit_is_gossiped_as_an_announcement(scope):
    world = StateWorld()
    world.write("a", "k", bytes(200), scope)
    world.hosts["b"].fill_room = 100
    world.gossip("a", "b")
    (payload,) = world.hosts["b"].broadcasts.values()
    assert isinstance(service.parse_update_untrusted(payload), service.Announced)
