"""The one status that the metrics, the live page and the commands format."""

import copy

import attrs
import pytest

from trio_gossip._api.status import read_status


async def test_a_status_keeps_its_moment_while_the_member_changes(gossip_network):
    async with gossip_network.cluster("a") as a:
        await a.wait_ready()
        sessions = a.expiring("sessions", ttl=60)
        sessions.set("first", b"")
        before = read_status(a)
        expected = copy.deepcopy(before)

        sessions.set("second", b"")
        a.shared.set("key", b"value")
        a.update_tags({"role": "worker"})
        with a.subscribe("news"):
            after = read_status(a)
        await a.leave()

        assert before == expected
        assert [usage.keys for usage in (*before.maps, *after.maps)] == [1, 2]
        assert (before.subscribers, after.subscribers) == ({}, {"news": 1})
        assert before.shared_fullness == 0 < after.shared_fullness
        assert before.unready_cause is None
        assert read_status(a).unready_cause == "this member has left"
        with pytest.raises(attrs.exceptions.FrozenInstanceError):
            before.is_ready = False


async def test_isolation_is_a_cause_to_get_no_work_but_no_hold(gossip_network, monkeypatch):
    async with gossip_network.cluster("a") as a:
        await a.wait_ready()
        monkeypatch.setattr(type(a), "is_isolated", True)
        status = read_status(a)
    assert (status.is_ready, status.hold) == (True, None)
    assert status.unready_cause == "this member is isolated"
