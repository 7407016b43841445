"""The seed ``lan+broadcast`` in the kit."""

import errno
import logging

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import JoinError, LocalProtocolError, open_member
from trio_gossip._model.locator import NoNetworkError
from trio_gossip._model.seeds import LAN
from trio_gossip.testing.kit import sockets
from trio_gossip_transports import Keyring

pytestmark = pytest.mark.long


@pytest.fixture
async def start(gossip_network, nursery):
    """Provide a function that starts devices, and returns the first one's member."""

    async def run(names, host, options, task_status):
        async def program(_name):
            async with open_member(**{"cluster": "shop", "join": LAN, **options}):
                await trio.sleep_forever()

        async with gossip_network.programs(program, *names, host=host):
            task_status.started(gossip_network.cluster_of(names[0]))
            await trio.sleep_forever()

    return lambda *names, host=None, **options: nursery.start(run, names, host, options)


def names_of(member):
    return "".join(sorted(peer.name for peer in member.members()))


def count(member, counter):
    return member.statistics().engine.counters.get(counter, 0)


def warnings_in(caplog):
    return [record.message for record in caplog.records if record.levelno >= logging.WARNING]


async def test_devices_that_start_together_form_one_quiet_cluster(gossip_network, start, caplog):
    async with trio.open_nursery() as nursery:
        for name in "abcdef":
            nursery.start_soon(start, name)
    await gossip_network.run_for(20)
    members = [gossip_network.cluster_of(name) for name in "abcdef"]
    assert {names_of(member) for member in members} == {"abcdef"}
    assert all(member.is_ready and not member.trouble() for member in members)
    before = sum(count(member, "beacon_broadcast") for member in members)
    await gossip_network.run_for(60)
    assert sum(count(member, "beacon_broadcast") for member in members) - before < 15
    assert warnings_in(caplog) == []


async def test_the_first_device_does_not_warn_before_its_search_is_over(
    gossip_network, start, nursery, caplog
):
    nursery.start_soon(start, "a")
    await trio.sleep(7)
    await start("b")
    await gossip_network.run_for(10)
    assert names_of(gossip_network.cluster_of("a")) == "ab"
    assert warnings_in(caplog) == []


async def test_a_silent_seed_beside_the_broadcast_is_still_reported(gossip_network, start, caplog):
    gossip_network.add_host("a")
    gossip_network.add_host("far")
    gossip_network.partition(["a"], ["far"])
    await start("a", join=[LAN, "far:7946"])
    assert "(first seed: far:7946)" in caplog.text
    assert "has responded at far:7946;" in caplog.text


@pytest.mark.parametrize("is_older", [True, False])
async def test_only_an_older_peer_that_hears_no_broadcasts_ends_the_search(
    gossip_network, start, nursery, caplog, is_older
):
    if is_older:
        await start("deaf", host="far", join=())
        await trio.sleep(1)
    nursery.start_soon(start, "a")
    await trio.sleep(1)
    if not is_older:  # it is established, but knows no more than the member that it joins
        await start("deaf", host="far", join=())
    member = gossip_network.cluster_of("a")
    await gossip_network.cluster_of("deaf").join([member.local.address])
    await gossip_network.run_for(3)
    assert member.is_ready == is_older
    await gossip_network.run_for(12)
    assert member.is_ready
    assert warnings_in(caplog) == []


async def test_an_older_neighbour_does_not_end_the_search(gossip_network, start):
    neighbour = await start("deaf", host="till", bind="0.0.0.0:7001", join=())
    await trio.sleep(1)
    member = await start("a", host="till", bind="0.0.0.0:7002", start_timeout=1)
    await neighbour.join([member.local.address])
    await gossip_network.run_for(3)
    assert not member.is_ready


async def test_a_newcomer_needs_one_query(start):
    (await start("a")).shared.set("price", b"1")
    newcomer = await start("b", join="LAN+Broadcast")
    assert newcomer.shared.get("price") == b"1"
    assert count(newcomer, "beacon_broadcast") == 1


@pytest.mark.history(16, quick=0)
async def test_lost_datagrams_give_no_wrong_first_read(gossip_network, start):
    (await start("a")).shared.set("price", b"1")
    gossip_network.lossy(0.5)
    assert (await start("b")).shared.get("price") == b"1"


async def test_a_response_counts_although_further_queries_have_followed(gossip_network, start):
    (await start("a")).shared.set("price", b"1")
    gossip_network.slow(0.3)
    assert (await start("b")).shared.get("price") == b"1"


async def test_a_responder_that_cannot_be_joined_does_not_end_the_search(gossip_network, start):
    key = Keyring([bytes(range(32))])
    (await start("a", keyring=key)).shared.set("price", b"1")
    for host in "bx":
        gossip_network.add_host(host)
    apart = gossip_network.partition(["a"], ["b", "x"])
    await start("x", keyring=Keyring([bytes(range(1, 33))]))
    async with trio.open_nursery() as nursery:

        async def heal():
            await trio.sleep(3)
            apart.end()

        nursery.start_soon(heal)
        assert (await start("b", keyring=key, start_timeout=5)).shared.get("price") == b"1"


async def test_another_cluster_gets_no_response(gossip_network, start, monkeypatch):
    await start("a")
    heard = []
    receive = sockets._MemoryBroadcastSocket.receive

    async def record(socket):
        data, source = await receive(socket)
        heard.append((socket._wire._host, source.host))
        return data, source

    monkeypatch.setattr(sockets._MemoryBroadcastSocket, "receive", record)
    stranger = await start("x", cluster="bar")
    assert set(heard) == {("a", "a"), ("x", "x")}
    assert stranger.trouble()[0] == "alone"


async def test_the_workers_of_a_lone_host_say_that_it_is_alone(start, caplog):
    member = await start("a", "b", host="till")
    assert names_of(member) == "ab"
    assert member.trouble()[0] == "alone"
    assert caplog.text.count("no other host of this cluster responds") == 2


async def test_members_with_fixed_ports_on_one_host_meet(start):
    await start("a", host="till", bind="0.0.0.0:7001")
    assert names_of(await start("b", host="till", bind="0.0.0.0:7002")) == "ab"


async def test_groups_that_formed_apart_meet(gossip_network, start):
    for host in "abcd":
        gossip_network.add_host(host)
    gossip_network.partition(["a", "b"], ["c", "d"])
    first = await start(*"abcd")
    await gossip_network.run_for(20)
    assert names_of(first) == "ab"
    gossip_network.heal()
    await gossip_network.run_for(40)
    assert names_of(first) == "abcd"


async def test_a_host_without_a_network_waits_and_says_so(
    gossip_network, start, monkeypatch, caplog
):
    def fail(_socket, _data):
        raise NoNetworkError(errno.ENETDOWN, "this host is on no IPv4 network")

    with monkeypatch.context() as offline:
        offline.setattr(sockets._MemoryBroadcastSocket, "send", fail)
        member = await start("a", start_timeout=1)
        await gossip_network.run_for(member.config.job_patience + 30)
        assert not member.is_ready
        assert isinstance(member._joiner._seeds[LAN].failure, NoNetworkError)
        assert "on no IPv4 network" in driver_of(member).features.readiness.cause
    await gossip_network.run_for(2)
    assert driver_of(member).features.readiness.cause == "this member is joining its cluster"
    await gossip_network.run_for(10)
    assert member.is_ready
    assert not isinstance(member._joiner._seeds[LAN].failure, NoNetworkError)
    assert "on no IPv4 network" in caplog.text
    assert "DNS" not in caplog.text


async def test_a_later_join_needs_a_cluster_name_too(start):
    member = await start("a", host="till", cluster=None, join=())
    with pytest.raises(LocalProtocolError, match="needs a cluster name"):
        await member.join([LAN])


@pytest.mark.parametrize("port", ["", ":7946"])
async def test_the_first_of_a_hundred_seeds_is_retried(gossip_network, start, port):
    pool = [f"h{number}{port}" for number in range(100)]
    member = await start("a", host="till", join=pool)
    with pytest.raises(JoinError):
        await member.join(["elsewhere"])
    await start("b", host="h0", join=())
    with trio.fail_after(900):
        while names_of(member) != "ab":
            await gossip_network.run_for(5)


async def test_a_known_neighbour_does_not_end_a_later_search(gossip_network, start):
    for host in ("till", "far"):
        gossip_network.add_host(host)
    gossip_network.slow(0.02, source="far", target="till")
    with gossip_network.isolate("far"):
        await start("c", host="far", stream_timeout=2)
        member = await start("a", "b", host="till", stream_timeout=2)
    await member.join([LAN])  # as the wait for the network does
    assert names_of(member) == "abc"
