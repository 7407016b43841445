"""The limits on inbound connections follow the membership, but not for strangers."""

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.raw_streams import read_all
from trio_gossip import Address, Member, MemberState, QuestionRefusedError
from trio_gossip._runtime.inbound import (
    INBOUND_MAX,
    INBOUND_PER_HOST_MAX,
    RESERVED_PER_MEMBER,
    InboundSlots,
)


def members_on(hosts, each):
    return [
        Member(f"{host}-{n}", Address(host, 8000 + n), MemberState.ALIVE, 1)
        for host in hosts
        for n in range(each)
    ]


def fill(slots, host, members, most=10_000):
    """Open streams from a host until one is rejected, and return their number."""
    for count in range(most):
        if not slots.has_slot(host, lambda: members):
            return count
        slots.acquire(host)
    return most


@pytest.mark.parametrize(("hosts", "each"), [(1, 256), (16, 16), (256, 1)])
def test_members_get_their_slots_during_a_flood_and_strangers_get_no_more(hosts, each):
    names = [f"host{n}" for n in range(hosts)]
    members, slots = members_on(names, each), InboundSlots()
    assert fill(slots, "stranger", members) == INBOUND_PER_HOST_MAX
    flood = sum(fill(slots, f"stranger{n}", members) for n in range(300))
    assert INBOUND_PER_HOST_MAX + flood == INBOUND_MAX
    assert {fill(slots, host, members) for host in names} == {RESERVED_PER_MEMBER * each}


def test_the_streams_of_members_leave_the_shared_slots_to_joiners():
    members, slots = members_on(["host"], 256), InboundSlots()
    assert fill(slots, "host", members, 1024) == 1024
    assert fill(slots, "joiner", members) == INBOUND_PER_HOST_MAX


def test_a_small_cluster_reserves_nothing():
    assert (
        fill(
            InboundSlots(),
            "host",
            members_on(["host"], INBOUND_PER_HOST_MAX // RESERVED_PER_MEMBER),
        )
        == INBOUND_PER_HOST_MAX
    )


def test_members_behind_a_proxy_have_slots_there_until_they_are_gone():
    members, slots = members_on(["host"], 200), InboundSlots()
    for member in members:
        slots.record_source(member, "proxy")
    assert fill(slots, "proxy", members) == 200 * RESERVED_PER_MEMBER + INBOUND_PER_HOST_MAX
    slots.release("proxy")
    assert slots.has_slot("proxy", lambda: members)
    slots.member_changed(Member("host-0", members[0].address, MemberState.FAILED, 1))
    assert not slots.has_slot("proxy", lambda: members[1:])


@pytest.mark.long
async def test_members_beyond_the_limit_of_callers_call_one_member_at_once(
    gossip_network, monkeypatch
):
    monkeypatch.setattr("trio_gossip._runtime.rpc.server.CALLERS_MAX", 4)
    names = [f"m{n}" for n in range(12)]
    async with gossip_network.clusters(*names) as (first, *others):
        waiting, everybody = [], trio.Event()

        @first.answers("meet")
        async def meet(question):
            waiting.append(question.sender)
            if len(waiting) == len(others):
                everybody.set()
            await everybody.wait()

        with trio.fail_after(60):
            async with trio.open_nursery() as nursery:
                for each in others:
                    nursery.start_soon(each.ask, first.local.name, "meet")
        assert sorted(waiting) == sorted(names[1:])


@pytest.mark.long
async def test_a_member_is_served_while_strangers_occupy_all_shared_connections(
    gossip_network, monkeypatch
):
    monkeypatch.setattr("trio_gossip._runtime.rpc.server.CALLERS_MAX", 1)
    async with (
        gossip_network.clusters("a", "b") as (a, b),
        gossip_network.cluster("x") as x,
        gossip_network.cluster("y") as y,
    ):
        began = trio.Event()

        @a.answers("wait")
        async def wait(question):
            began.set()
            await trio.sleep(float(question.payload))

        async with trio.open_nursery() as calls:
            calls.start_soon(driver_of(x).features.rpc_client.ask, a.local, "wait", b"5")
            await began.wait()
            with pytest.raises(QuestionRefusedError, match="too many connections"):
                await driver_of(y).features.rpc_client.ask(a.local, "wait", b"0")
            assert await b.ask("a", "wait", b"0") == b""


def slots_with(**streams):
    """Return slots in which each host has a number of talking streams, and then of silent ones."""
    slots = InboundSlots()
    for host, (talking, silent) in streams.items():
        for number in range(talking + silent):
            slots.acquire(host)
            slots.add_silent(host, (host, number))
        for number in range(talking):
            slots.discard_silent(host, (host, number))
    return slots


def test_the_host_with_the_most_silent_streams_loses_one():
    slots = slots_with(workers=(100, 1), stranger=(2, 30), other=(0, 20))
    for newcomer in ("workers", "other", "new"):
        assert slots.choose_evicted(newcomer, list).exchange == ("stranger", 31)
    assert slots.choose_evicted("stranger", list).exchange == ("stranger", 2)


def test_only_a_member_evicts_the_single_stream_of_a_host():
    slots = slots_with(**{f"host-{number}": (0, 1) for number in range(INBOUND_MAX)})
    assert slots.choose_evicted("new", list) is None
    members = members_on(["new"], 1)
    slots.member_changed(members[0])
    assert slots.choose_evicted("new", lambda: members) is not None


def test_a_mass_join_loses_the_handshake_that_began_last():
    slots = slots_with(first=(0, 4), second=(0, 4), third=(0, 4))
    assert slots.choose_evicted("new", list).exchange == ("third", 3)


@pytest.mark.parametrize("workers", [20, 40])
@pytest.mark.parametrize("newcomer", ["new", "workers"])
def test_workers_keep_their_slots_during_their_handshakes(workers, newcomer):
    slots = slots_with(workers=(0, 90), stranger=(0, 30))
    evicted = slots.choose_evicted(newcomer, lambda: members_on(["workers"], workers))
    assert evicted.host == "stranger"


def test_a_member_does_not_evict_the_handshake_of_another():
    slots = slots_with(busy=(4, 1))
    assert slots.choose_evicted("idle", lambda: members_on(["busy", "idle"], 1)) is None


def test_no_host_exceeds_its_maximum_by_evicting_others():
    slots = slots_with(greedy=(INBOUND_PER_HOST_MAX, 0), joining=(0, 5))
    assert slots.choose_evicted("greedy", lambda: members_on(["greedy"], 1)) is None


def test_a_host_without_silent_streams_is_forgotten():
    assert slots_with(host=(3, 0))._silent == {}


@pytest.mark.parametrize(("first_streams", "loser"), [(1, "10.0.9.2"), (2, "10.0.9.1")])
async def test_the_warning_names_the_host_whose_stream_is_closed(
    world, monkeypatch, caplog, first_streams, loser
):
    a = await world.start("a")
    first = await world.stranger("10.0.9.1")
    second = await world.stranger("10.0.9.2")
    newest = {}
    for _ in range(first_streams):
        newest["10.0.9.1"] = await first.open_stream(a.local.address)
    await trio.sleep(0.1)
    monkeypatch.setattr("trio_gossip._runtime.inbound.INBOUND_MAX", first_streams)
    newest["10.0.9.2"] = await second.open_stream(a.local.address)
    with trio.fail_after(0.5):
        await read_all(newest[loser])
    assert f"closed one from {loser};" in caplog.text
