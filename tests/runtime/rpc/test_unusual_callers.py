"""Calls from members that are no active peers, and calls that are used in the wrong way."""

import operator
from functools import partial

import pytest
import trio

from tests.runtime.rpc.scripts import begin, hang
from trio_gossip import LocalProtocolError
from trio_gossip._api.stream_reader import AsyncItems
from trio_gossip.services._rpc.items import Inlet


async def echo(question):
    return question.payload


@pytest.mark.long
async def test_a_member_is_served_by_itself_and_after_its_leave(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        b.answers("echo")(echo)
        assert await b.ask("b", "echo", b"own") == b"own"
        await a.leave()
        assert not b.member("a").is_active
        assert await a.ask("b", "echo", b"late") == b"late"


@pytest.mark.long
async def test_a_handler_that_leaves_does_not_wait_for_its_own_retried_call(gossip_network):
    async def leave(_):
        await a.leave()

    async with gossip_network.cluster("a") as a, trio.open_nursery() as nursery:
        nursery.start_soon(partial(a.ask_any, {}, "leave", wait=True))
        await trio.sleep(1)  # the first attempt finds no handler
        a.answers("leave")(leave)
    assert "drain_cut" not in a.statistics().engine.counters


async def test_only_a_text_tag_is_taken_for_a_mistaken_wildcard(gossip_network, caplog):
    async with gossip_network.cluster("a") as a:
        for tag in ({}, "*"):
            async with a.ask_all(tag, "work"):
                pass
    (warning,) = (message for message in caplog.messages if "wildcard" in message)
    assert "the tag '*'" in warning


@pytest.mark.parametrize(("wire", "lacks"), [("memberlist", "questions"), ("serf", "streams")])
async def test_a_handler_that_the_wire_cannot_serve_is_rejected(gossip_network, wire, lacks):
    async def items(_):
        yield b""

    async with gossip_network.cluster("a", wire=wire) as a:
        with pytest.raises(LocalProtocolError, match=f"has no {lacks}"):
            a.answers("items")(items)


async def test_a_second_reader_of_a_stream_fails_instead_of_stranding_the_first(
    nursery, autojump_clock
):
    items = AsyncItems(Inlet(operator.call, 1), None, hang, print, print)
    await begin(nursery, anext, items)
    with trio.fail_after(1), pytest.raises(LocalProtocolError, match="already reading"):
        await anext(items)


@pytest.mark.parametrize("is_reading", [False, True])
async def test_a_closed_stream_drops_its_bytes_unless_a_read_is_under_way(nursery, is_reading):
    inlet = Inlet(operator.call, 1)
    items = AsyncItems(inlet, None, hang, print, print)
    if is_reading:
        await begin(nursery, anext, items)
    inlet.receive_data(b"unread", print)
    items.close()
    assert inlet.is_ready() is is_reading
