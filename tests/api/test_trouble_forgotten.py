"""``forget``, which ends the alerts about a member, against peers that the test plays."""

from types import SimpleNamespace

import pytest
import trio

from trio_gossip import LocalProtocolError, PeerUnreachableError, QuestionRefusedError
from trio_gossip._api.diagnostics import FORGET, FORGET_SECONDS, FORGETTING_MAX, DiagnosticsMixin


class Node:
    """A member's diagnostics, with the names that it lists as gone and the peers that it calls.

    A peer is an async function that takes the payload of a call, and returns the response.
    """

    def __init__(self, listed=(), peers=None, wire="native"):
        self.listed = set(listed)
        self.handlers = {}
        self._peers = peers or {}
        members = [SimpleNamespace(name=name) for name in ("a", *self._peers)]
        driver = SimpleNamespace(
            config=SimpleNamespace(name="a", wire=wire),
            check_running=trio.lowlevel.checkpoint,
            engine=SimpleNamespace(members=lambda: members),
            jobs=SimpleNamespace(forgotten=SimpleNamespace(awaited=set, unreachable=set)),
            history=SimpleNamespace(forget=self._unlist),
            rpc_server=SimpleNamespace(add=self._add_handler),
            rpc_client=SimpleNamespace(ask=self._ask),
        )
        driver.features = driver
        self.forget = DiagnosticsMixin(driver, None).forget

    def _unlist(self, name):
        was_listed = name in self.listed
        self.listed.discard(name)
        return was_listed

    def _add_handler(self, name, handler, _limit):
        self.handlers[name] = handler

    async def _ask(self, member, name, payload):
        assert name == FORGET
        return await self._peers[member.name](payload)

    async def serve(self, payload):
        return await self.handlers[FORGET](SimpleNamespace(payload=payload))


def failing(error):
    async def serve(_):
        raise error

    return serve


def slow(seconds):
    async def serve(payload):
        await trio.sleep(seconds)
        return await Node("z").serve(payload)

    return serve


async def test_each_member_says_whether_it_listed_the_name_and_keeps_its_other_names():
    b = Node(["zoë", "y"])
    c = Node(["y"])
    a = Node(["zoë"], {"b": b.serve, "c": c.serve})
    assert await a.forget("zoë") == {"a": True, "b": True, "c": False}
    assert (a.listed, b.listed, c.listed) == (set(), {"y"}, {"y"})
    assert await a.forget("y") == {"a": False, "b": True, "c": True}


async def test_a_peer_is_none_if_it_refuses_or_is_not_reached():
    peers = {
        "busy": failing(QuestionRefusedError("refused")),
        "down": failing(PeerUnreachableError("no route")),
        "slow": slow(FORGET_SECONDS - 0.1),
        "stuck": slow(FORGET_SECONDS + 0.1),
    }
    await trio.sleep(1000)  # so that the timeout cannot pass for a deadline
    assert await Node("z", peers).forget("z") == {
        "a": True,
        "busy": None,
        "down": None,
        "slow": True,
        "stuck": None,
    }


async def test_a_call_beyond_the_limit_waits_for_its_turn_and_gets_the_whole_timeout():
    starts = []

    async def serve(payload):
        starts.append(trio.current_time())
        return await slow(FORGET_SECONDS - 1)(payload)

    peers = {f"peer-{number}": serve for number in range(FORGETTING_MAX + 1)}
    assert set((await Node("z", peers).forget("z")).values()) == {True}
    assert starts.count(starts[0]) == FORGETTING_MAX


@pytest.mark.parametrize("wire", ["memberlist", "serf"])
async def test_on_another_wire_no_peer_is_called_and_no_handler_is_offered(wire):
    b = Node("z")
    a = Node("z", {"b": b.serve}, wire)
    assert await a.forget("z") == {"a": True}
    assert (a.listed, b.listed) == (set(), {"z"})
    assert a.handlers == {}


async def test_an_active_member_and_an_invalid_name_are_refused_and_nobody_forgets_them():
    refusals = {"a": "a is active", "b": "b is active", "": "the name "}
    b = Node(refusals)
    a = Node(refusals, {"b": b.serve})
    for name, message in refusals.items():
        with pytest.raises(LocalProtocolError, match=message):
            await a.forget(name)
    assert a.listed == b.listed == set(refusals)
