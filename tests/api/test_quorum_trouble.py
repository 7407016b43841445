"""What ``trouble()`` and the metrics say about a member with the setting ``quorum``."""

import pytest

from trio_gossip import start_member
from trio_gossip._runtime import driver
from trio_gossip.metrics import PREFIX, ClusterCollector

pytestmark = pytest.mark.long


def gauge(member, name, label):
    """Return the values of a gauge, by one of its labels."""
    families = {family.name: family for family in ClusterCollector(member).collect()}
    return {sample.labels[label]: sample.value for sample in families[PREFIX + name].samples}


def kinds(member):
    return [kind for kind, value in gauge(member, "trouble", "kind").items() if value]


def silence(member):
    return gauge(member, "quorum_host_silent", "host")


async def test_each_side_of_a_partition_names_the_hosts_that_it_misses(gossip_network):
    async with gossip_network.clusters("a", "b", "c", quorum="a b c") as (a, _, c):
        await gossip_network.run_for(5)
        assert (a.trouble(), silence(a)) == (None, {"a": 0, "b": 0, "c": 0})
        with gossip_network.isolate("c"):
            await gossip_network.run_for(20)
            assert kinds(a) == ["silent host"]
            assert a.trouble()[1].startswith("the quorum holds, but c does not respond")
            assert silence(a) == {"a": 0, "b": 0, "c": 1}

            kind, advice = c.trouble()
            assert kind == "no quorum"
            assert "a does not respond" in advice
            assert "b does not respond" in advice
            assert kinds(c) == ["no quorum", "cut off"]
            assert silence(c) == {"a": 1, "b": 1, "c": 0}
        await gossip_network.run_for(20)
        assert (a.trouble(), c.trouble()) == (None, None)
        assert not any(silence(c).values())


@pytest.mark.parametrize(
    ("addresses", "cause"), [((), "no machine"), (("10.0.0.1", "10.0.0.2"), "several machines")]
)
async def test_an_entry_that_is_not_one_machine_is_named(gossip_network, addresses, cause):
    gossip_network.set_name("web", *addresses)
    async with gossip_network.clusters("a", "b", quorum="a b web") as (a, _):
        await gossip_network.run_for(5)
        assert f"web resolves to {cause}" in a.trouble()[1]
        assert silence(a) == {"a": 0, "b": 0, "web": 1}


async def test_silence_is_no_trouble_at_the_start_or_after_leaving(gossip_network):
    async with gossip_network.cluster("a", quorum="b") as a:
        assert (a.trouble(), silence(a)) == (None, {"b": 0})
        await gossip_network.run_for(5)
        assert (kinds(a), silence(a)) == (["no quorum"], {"b": 1})
        await a.leave()
        assert (a.trouble(), silence(a)) == (None, {"b": 0})


@pytest.mark.parametrize("names", ["ab", "abc"])
async def test_a_lone_referee_has_no_trouble(gossip_network, names):
    async with gossip_network.clusters(*names, quorum="a") as (a, *_):
        await gossip_network.run_for(5)
        gossip_network.isolate("a")
        for _ in range(120):
            await gossip_network.run_for(1)
            assert a.trouble() is None
        assert gauge(a, "isolated", "member") == {"a": 0}


async def test_a_lapse_does_not_hide_that_the_member_is_refused(gossip_network, monkeypatch):
    async with gossip_network.cluster("a", quorum="b") as a:
        await gossip_network.run_for(5)
        monkeypatch.setattr(
            type(a._joiner.finder.finding), "advice", "check the key", raising=False
        )
        assert a.trouble()[0] == "no quorum"
        assert a.trouble()[1].endswith("; check the key")


async def test_a_member_without_the_setting_has_no_series_of_hosts(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        assert (silence(a), kinds(a)) == ({}, [])


@pytest.mark.sockets
def test_a_member_in_its_own_thread_has_the_series_of_hosts():
    with start_member("a", "127.0.0.1:0", quorum="127.0.0.1", leave_linger=0.0) as a:
        assert silence(a) == {"127.0.0.1": 0}


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({}, "no setting"),
        ({"quorum": "b"}, "another list"),
        ({"quorum": "a", "floor_silent": 5.0}, "another lease"),
    ],
)
async def test_a_peer_with_other_settings_is_named_until_it_is_corrected(
    gossip_network, caplog, monkeypatch, settings, reason
):
    monkeypatch.setattr(driver, "REMARK_SECONDS", 5.0)  # the log would hide an earlier repeat
    async with gossip_network.cluster("a", quorum="a") as a:
        seeds = [a.local.address]
        async with gossip_network.cluster("b", **settings) as b:
            await b.join(seeds)
            await gossip_network.run_for(2 * driver.REMARK_SECONDS + 10)
            kind, advice = a.trouble()
            assert kind == list(gauge(a, "trouble", "kind"))[-1] == "wrong quorum"
            assert "on 'b';" in advice
            assert caplog.messages.count(advice) == 1
            assert gauge(a, "quorum_mismatch", "name") == {"b": 1}
            assert gauge(a, "quorum_mismatch", "reason") == {reason: 1}
            assert kinds(b) == (["wrong quorum"] if settings else [])
            assert a.is_ready is True
            assert b.is_ready is True
            await b.leave()
            assert not kinds(b)
        async with gossip_network.cluster("b", quorum="a") as b:
            await b.join(seeds)
            await gossip_network.run_for(10)
            assert (a.trouble(), b.trouble()) == (None, None)
