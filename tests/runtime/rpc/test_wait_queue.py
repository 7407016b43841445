"""A call that waits for a slot at several members, while the membership changes."""

from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from trio_gossip._runtime.rpc.balancer import _WaitQueue


@pytest.mark.parametrize("is_simultaneous", [True, False])
async def test_a_call_returns_if_a_member_joins_as_a_slot_is_granted(
    is_simultaneous, autojump_clock
):
    client = SimpleNamespace(is_stopped=False, changed=trio.lowlevel.ParkingLot())
    names, asked = ["a"], []

    async def ask(name, claim):
        asked.append(name)
        if name == "b":
            await trio.sleep_forever()
        names.append("b")
        client.changed.unpark_all()
        if not is_simultaneous:
            await wait_all_tasks_blocked()
        assert claim()
        return b"done"

    with trio.fail_after(60):
        assert await _WaitQueue(client, names.copy, names.copy, ask).wait() == b"done"
    assert asked == (["a"] if is_simultaneous else ["a", "b"])
