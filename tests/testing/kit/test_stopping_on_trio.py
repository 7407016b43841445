"""What a crash does to shielded work, and how SIGTERM reaches a signal receiver."""

import signal

import pytest
import trio
from trio import open_signal_receiver

from trio_gossip import open_member
from trio_gossip.testing.kit.shields import remove_shields


@pytest.fixture(autouse=True)
def _no_real_signal():
    received = []

    def handler(number, _):
        received.append(number)

    functions = signal.signal, signal.raise_signal
    previous = signal.signal(signal.SIGTERM, handler)
    yield
    assert signal.signal(signal.SIGTERM, previous) is handler
    assert (signal.signal, signal.raise_signal) == functions
    assert not received


async def save(saved):
    with trio.CancelScope(shield=True):
        await trio.sleep(2)
        saved.append("data")


@pytest.mark.long
@pytest.mark.parametrize("how", ["crash", "restart", "paused", "by itself", "terminate"])
async def test_only_a_graceful_stop_completes_shielded_work(gossip_network, how):
    saved = []

    async def main(name):
        async with open_member(name):
            try:
                await save(saved)
            finally:
                await save(saved)

    async with gossip_network.programs(main, "a"):
        await trio.sleep(1)
        if how == "paused":
            gossip_network.pause("a")
            await trio.sleep(3)
            await gossip_network.crash("a")
        elif how == "by itself":
            gossip_network.start_soon("a", gossip_network.crash, "a")
        else:
            await getattr(gossip_network, how)("a")
        await trio.sleep(1.5)
        assert len(saved) == (2 if how == "terminate" else 0)


@pytest.mark.long
async def test_a_crash_ends_the_shielded_handler_of_that_member_only(gossip_network):
    saved = {"a": [], "b": []}
    async with gossip_network.clusters("a", "b") as (a, b):

        @b.answers("save")
        async def handle(_):
            await save(saved["b"])

        async def call():
            with trio.move_on_after(0.5):
                await a.ask("b", "save")

        gossip_network.start_soon("a", call)
        gossip_network.start_soon("a", save, saved["a"])
        await trio.sleep(1)
        await gossip_network.crash("b")
        await trio.sleep(3)
    assert saved == {"a": ["data"], "b": []}


async def test_a_crash_lets_the_waiters_of_a_condition_unwind(gossip_network):
    condition = trio.Condition()

    async def wait():
        async with condition:
            await condition.wait()

    async with gossip_network.cluster("a"):
        for _ in range(3):
            gossip_network.start_soon("a", wait)
        await trio.sleep(1)
        await gossip_network.crash("a")
    assert not condition.locked()


def test_scopes_without_the_private_names_are_left_alone():
    assert not remove_shields([object()])


@pytest.mark.long
@pytest.mark.parametrize("to_receiver", [False, True])
@pytest.mark.parametrize("order", ["abc", "cab", "b"])
async def test_each_program_has_its_own_receiver(gossip_network, order, to_receiver):
    received = []

    async def main(name):
        with open_signal_receiver(signal.SIGTERM) as signals:
            async with open_member(name):
                received.append((name, await anext(signals)))

    async with gossip_network.programs(main, "a", "b"), gossip_network.programs(main, "c"):
        for name in order:
            await gossip_network.terminate(name, to_receiver=to_receiver)
    assert received == [(name, signal.SIGTERM) for name in order if to_receiver]
    bypasses = sum("receiver bypassed" in line for line in gossip_network.trace.lines())
    assert bypasses == (0 if to_receiver else len(order))


async def ignore_for_a_while(name):
    async with open_member(name):
        with open_signal_receiver(signal.SIGTERM):
            await trio.sleep(5)
        await trio.sleep_forever()


async def test_an_unread_signal_stops_the_program_when_its_receiver_closes(gossip_network):
    async with gossip_network.programs(ignore_for_a_while, "a"):
        await gossip_network.terminate("a", to_receiver=True)
        assert gossip_network.now >= 5


async def test_a_program_that_does_not_read_the_signal_is_killed(gossip_network):
    async with gossip_network.programs(ignore_for_a_while, "a"):
        with pytest.raises(trio.TooSlowError, match="a was killed"):
            await gossip_network.terminate("a", grace=1, to_receiver=True)


async def test_a_plain_handler_is_neither_called_nor_left_behind(gossip_network):
    async def main(name):
        signal.signal(signal.SIGTERM, lambda *_: pytest.fail("called"))
        async with open_member(name):
            await trio.sleep_forever()

    async with gossip_network.programs(main, "a"):
        await gossip_network.terminate("a", to_receiver=True)


@pytest.mark.long
@pytest.mark.parametrize("function", ["signal", "raise_signal"])
async def test_a_mock_that_outlasts_its_block_does_not_break_the_next(
    gossip_network, monkeypatch, function
):
    async def main(name):
        async with open_member(name):
            await trio.sleep_forever()

    async with gossip_network.programs(main, "a"):
        monkeypatch.setattr(signal, function, lambda *_: None)
    monkeypatch.undo()

    async with gossip_network.programs(main, "b"):
        signal.signal(signal.SIGTERM, signal.getsignal(signal.SIGTERM))
