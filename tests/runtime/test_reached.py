"""Hosts with unusual reachability: closed ports, a second source address, a shared address.

No member may flap, and the affected member logs once what its operator should do.
"""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from tests.runtime.world import soon
from trio_gossip import Address, Config, JoinError

SETTLED = 60.0
"""Virtual seconds after which all reachability checks have reached their final result."""


def events(network, since, kind):
    """Return (member, text) for each event of ``kind`` at or after the time ``since``."""
    return [
        (name, text)
        for time, what, name, _, text in network.trace
        if what == "event" and time >= since and text.startswith(kind)
    ]


@pytest.mark.long
@pytest.mark.parametrize(
    ("closed", "reached", "hint"),
    [
        ({"streams": True}, "by streams only", "let UDP through to and from port 7946"),
        ({"datagrams": True, "target": "c"}, "by datagrams only", "let TCP through to port 7946"),
        ({"target": "c"}, "no", "let UDP and TCP through to port 7946"),
    ],
    ids=["udp", "tcp", "all inbound"],
)
async def test_blocked_ports_are_logged_once_and_cause_no_flapping(
    gossip_network, caplog, closed, reached, hint
):
    async with gossip_network.clusters("a", "b") as (a, b), gossip_network.cluster("c") as c:
        gossip_network.firewall(**closed)
        await c.join(["a"])
        await gossip_network.run_for(SETTLED)
        assert c.reached == reached
        assert len([text for text in caplog.messages if hint in text and "at c:7946" in text]) == 1
        since = gossip_network.now
        with b.events(), c.events():
            a.broadcast(b"short")
            await gossip_network.run_for(40)
        assert not events(gossip_network, since, "Member")
        receivers = {"b"} if reached == "no" else {"b", "c"}
        assert {name for name, _ in events(gossip_network, since, "MessageReceived")} == receivers


@pytest.mark.long
async def test_an_isolated_member_reports_its_reachability_as_unknown(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, _, _):
        await gossip_network.run_for(SETTLED)
        assert a.reached == "yes"
        gossip_network.isolate("a")
        await gossip_network.run_for(15)
        assert (a.is_isolated, a.reached) == (True, "unknown")
        gossip_network.heal()
        await gossip_network.run_for(SETTLED)
        assert a.reached == "yes"


@pytest.mark.long
@pytest.mark.parametrize("closed", [{"streams": True}, {"target": "d"}], ids=["udp", "all inbound"])
async def test_a_crash_is_detected_when_intermediary_replies_are_blocked(gossip_network, closed):
    """Intermediaries reply by datagram, which must not revive dead members endlessly."""
    async with gossip_network.clusters("a", "b", "c", "d", "e") as (a, b, c, d, _):
        gossip_network.firewall(**closed)
        await gossip_network.run_for(SETTLED)
        await gossip_network.crash("e")
        for observer in (a, b, c, d):
            await soon(observer.wait_member, "e", state="failed")
        since = gossip_network.now
        await gossip_network.run_for(SETTLED)
        assert not events(gossip_network, since, "MemberSuspected")


@pytest.mark.long
async def test_without_udp_a_member_that_failed_just_after_joining_recovers_quickly(gossip_network):
    """The member must ack first, so peers must not ping it only by datagram."""
    gossip_network.firewall(streams=True)
    async with (
        gossip_network.clusters("a", "b", "c", "d") as others,
        gossip_network.cluster("e") as e,
    ):
        await e.join(["a"])
        with gossip_network.isolate("e"):
            for other in others:
                await soon(other.wait_member, "e", state="failed")
        await gossip_network.run_for(10)
        assert all(other.member("e").is_active for other in others)


@pytest.mark.long
async def test_without_udp_a_long_partition_heals(gossip_network):
    """A seed that never receives the accusation against it would stay excluded."""
    gossip_network.firewall(streams=True)
    async with gossip_network.clusters("a", "b", "c", "d") as members:
        await gossip_network.run_for(SETTLED)
        with gossip_network.partitioned({"a", "b"}, {"c", "d"}):
            await gossip_network.run_for(100)
        await gossip_network.wait_agreed(*members, within=200)


@pytest.mark.long
async def test_a_different_source_address_does_not_slow_failure_detection(gossip_network):
    """Intermediaries identify the requester by name, so they can trust its requests."""
    seconds = {}
    names = ["a", "b", "c", "d"]
    for source in ("same", "different", "changing"):
        if source != "same":
            for name in names:
                gossip_network.second_address(name, f"{name}-today")
        async with gossip_network.clusters(*names) as clusters:
            await gossip_network.run_for(10)
            if source == "changing":
                for name in names:
                    gossip_network.second_address(name, f"{name}-tomorrow")
            gossip_network.isolate("d")
            began = gossip_network.now
            for cluster in clusters[:3]:
                await soon(cluster.wait_member, "d", state="failed")
            seconds[source] = gossip_network.now - began
            gossip_network.heal()
    assert max(seconds.values()) <= 1.5 * seconds["same"], seconds


@asynccontextmanager
async def advertising(network, addresses):
    """Run members ``a`` to ``d``, some of which advertise a wrong address."""

    def config(name):
        wrong = addresses.get(name)
        return Config.lan(name=name, advertise=wrong and Address(wrong, 7946))

    async with AsyncExitStack() as stack:
        members = [
            await stack.enter_async_context(network.cluster(name, config=config)) for name in "abcd"
        ]
        for member in members[1:]:
            await member.join(["a"])
        await network.run_for(SETTLED)
        yield members


@pytest.mark.long
@pytest.mark.parametrize(
    ("address", "owners", "wrong"),
    [("172.17.0.2", "cd", "d"), ("127.0.1.1", "abcd", "a")],
    ids=["shared by two hosts", "loopback on the seed"],
)
async def test_a_member_that_advertises_a_shared_address_logs_its_source_address(
    gossip_network, caplog, address, owners, wrong
):
    """Vagrant and Docker give many hosts one address, and Debian maps host names to 127.0.1.1."""
    for name in owners:
        gossip_network.second_address(name, address)

    async with advertising(gossip_network, {wrong: address}) as members:
        assert [member.reached == "no" for member in members] == [name == wrong for name in "abcd"]
        [text] = [text for text in caplog.messages if "set advertise to" in text]
        assert f"at {address}:7946" in text
        assert f"its packets come from {wrong}" in text
        since = gossip_network.now
        await gossip_network.run_for(40)
        assert not events(gossip_network, since, "Member")


@pytest.mark.long
async def test_unreachable_members_stop_suspecting_each_other(gossip_network):
    """This is the case of containers without a published port.

    If the intermediaries' nacks also went to the wrong address, these members would suspect each
    other forever.
    """
    async with advertising(gossip_network, {"c": "inside-c", "d": "inside-d"}) as members:
        assert [len(member.members()) for member in members] == [2, 2, 3, 3]
        since = gossip_network.now
        await gossip_network.run_for(40)
        assert not events(gossip_network, since, "MemberSuspected")


@pytest.mark.long
async def test_a_join_fails_when_both_members_advertise_the_same_address(gossip_network):
    """Containers do this by default: every Docker host has a 172.17.0.2."""
    for name in "ab":
        gossip_network.second_address(name, "172.17.0.2")
    settings = {"advertise": Address("172.17.0.2", 7946)}
    async with (
        gossip_network.cluster("a", **settings) as a,
        gossip_network.cluster("b", **settings) as b,
    ):
        with pytest.raises(JoinError, match="the address of a: give each member its own"):
            await b.join(["a"])
        await gossip_network.run_for(SETTLED)
        assert [len(each.members()) for each in (a, b)] == [1, 1]
