"""When a random fault strikes, and what it does there."""

from itertools import pairwise

import anyio
import pytest
import trio

from tests.testing.kit.random_faults.programs import (
    NAMES,
    ON_BOTH,
    actions,
    asgi_app,
    idle,
    reported,
    ticking,
)
from tests.testing.kit.random_faults.scripted import plan, script
from trio_gossip import current_job, open_member
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

pytestmark = pytest.mark.long


def run_programs(network, main, seconds, *kinds, **options):
    async def play():
        async with network.programs(main, *NAMES), network.random_faults(*kinds, **options):
            await network.run_for(seconds)

    network.run(play)


@ON_BOTH
@pytest.mark.parametrize("delay", [0, 0.0015])
def test_a_crash_strikes_between_two_statements(new_network, delay, monkeypatch):
    script(monkeypatch, plan("crash", delay=delay), at=["first"])
    network = new_network()
    done = []

    async def main(name):
        async with open_member(name, join=NAMES):
            if name == "b" and not done:
                await anyio.sleep(1)
                for statement in ("first", "second", "third"):
                    network.note(statement)
                    done.append(statement)
                    await anyio.sleep(0.001)
            await anyio.sleep_forever()

    run_programs(network, main, 3)
    assert done == (["first", "second"] if delay else ["first"])
    when = "0.0015 s after" if delay else "as"
    assert reported(network).endswith(f"crash b for 1 s, {when} b first")


@ON_BOTH
@pytest.mark.parametrize("kind", ["crash", "pause", "partition", "clock"])
def test_a_fault_at_a_line_catches_what_is_sent_in_that_instant(new_network, kind, monkeypatch):
    script(monkeypatch, plan(kind, seconds=2), at=["sets"])
    network = new_network()

    async def play():
        async with network.programs(idle, *NAMES) as (a, b, _):
            b.expiring("seen", ttl=60).set("first", b"")  # opens the connections
            await network.run_for(1)
            async with network.random_faults(kind):
                await network.run_for(0.1)
                b.expiring("seen", ttl=60).set("second", b"")
                await network.run_for(1)
                assert (a.expiring("seen", ttl=60).get("second") is None) == (kind != "clock")
            await network.run_for(10)
            assert (a.expiring("seen", ttl=60).get("second") is None) == (kind == "crash")

    network.run(play)
    assert network.injected[kind], "the story must show the fault"


@ON_BOTH
@pytest.mark.parametrize("stop", ["crash", "terminate"])
def test_a_process_is_stopped_and_started_during_its_partition(new_network, stop, monkeypatch):
    script(monkeypatch, plan("partition", seconds=20), plan(stop, on_top=True, lateness=0.1))
    network = new_network()
    run_programs(network, idle, 30)
    cut, stopped, restarted, healed = actions(network)
    assert (stopped.text, restarted.text) == (stop, "restart")
    assert cut.text.startswith(f"partition {stopped.member} |")
    assert healed.time == pytest.approx(cut.time + 20)


@pytest.mark.parametrize(
    ("new_network", "kind", "step"),
    [
        (GossipNetwork, "crash", "loads"),
        (GossipNetwork, "terminate", "registers"),
        (GossipNetwork, "pause", "registers"),
        (AsyncioNetwork, "crash", "registers"),
        (AsyncioNetwork, "terminate", "loads"),
        (AsyncioNetwork, "pause", "loads"),
    ],
)
def test_a_fault_strikes_in_the_start_up_of_an_application(new_network, kind, step, monkeypatch):
    script(monkeypatch, plan("crash"), plan(kind, on_top=True), at=[None, step])
    network = new_network()

    async def lifespan():
        await anyio.sleep(0.01)
        network.note("loads")
        await anyio.sleep(0.01)
        async with open_member(join=NAMES):
            network.note("registers")
            await anyio.sleep(0.01)
            yield

    async def play():
        async with network.apps(asgi_app(lifespan), *NAMES) as site:
            async with network.random_faults():
                await network.run_for(8)
            assert sorted(site.serving) == sorted(network.serving) == list(NAMES)

    network.run(play)
    first, second = network._drawn.injected
    victim = first.action.split()[1]
    assert (second.action, second.moment) == (f"{kind} {victim} for 1 s", f"as {victim} {step}")
    if kind == "pause":
        story = network.trace.with_story()
        times = [time for time, _, member, *_ in story if member == victim]
        assert not [time for time in times if second.time < time < second.time + 1]
        assert [action.text for action in actions(network)][2:] == ["pause", "resume"]


def test_a_program_may_return_at_a_sigterm_before_it_opens_its_member(monkeypatch):
    script(monkeypatch, plan("crash"), plan("terminate", on_top=True), at=[None, "loads"])
    network = AsyncioNetwork()

    async def main(name):
        await anyio.sleep(0.01)
        network.note("loads")
        try:
            await anyio.sleep(1)
        except anyio.get_cancelled_exc_class():
            return
        await idle(name)

    run_programs(network, main, 10)
    assert network.injected["terminate"] == 1


def test_a_random_sigterm_reaches_a_signal_receiver(monkeypatch):
    script(monkeypatch, plan("terminate"))
    network = GossipNetwork()
    received = []

    async def main(name):
        with trio.open_signal_receiver(15) as signals:
            async with open_member(name, join=NAMES):
                received.append(await anext(signals))

    run_programs(network, main, 6)
    assert received == [15]


def test_sigterm_waits_until_a_hung_process_can_handle_it(monkeypatch):
    script(monkeypatch, plan("hang", seconds=10), plan("terminate", on_top=True))
    network = AsyncioNetwork()
    run_programs(network, idle, 20)
    texts = [action.text for action in actions(network)]
    assert texts == ["hang", "end of hang", "terminate", "restart"]


@ON_BOTH
@pytest.mark.parametrize(("cleanup", "is_killed"), [(40, False), (100, True)])
def test_a_stop_may_take_its_drain_and_half_a_minute(new_network, cleanup, is_killed, monkeypatch):
    script(monkeypatch, plan("terminate"))
    network = new_network()
    cleaned = []

    async def main(name):
        try:
            async with open_member(name, drain_timeout=20):
                await anyio.sleep_forever()
        finally:
            with anyio.CancelScope(shield=True):
                await anyio.sleep(0 if cleaned else cleanup)
            cleaned.append(name)

    async def play():
        async with network.programs(main, "a"):
            async with network.random_faults():
                await network.run_for(5)
            assert bool(cleaned) != is_killed
            cleaned.append("the test")

    network.run(play)
    assert any("a was killed: still running" in line for line in network.trace.lines()) == is_killed


def test_two_pauses_in_a_row_do_not_add_up(monkeypatch):
    plans = [plan("pause", seconds=2), plan("slow", seconds=9, on_top=True)]
    script(monkeypatch, *plans, plan("pause", seconds=2, on_top=True))
    network = GossipNetwork()
    run_programs(network, idle, 12)
    assert network.injected["pause"] == 1


def test_a_busy_program_gets_a_rest_between_its_crashes():
    network = GossipNetwork(0)
    run_programs(network, ticking(network, 0.01), 10, "crash")
    assert 5 < network.injected["crash"] < 25


@pytest.mark.parametrize(("has_lines", "wait"), [(False, 0), (True, 3)])
def test_a_fault_waits_for_its_line_only_if_the_program_tells_any(has_lines, wait, monkeypatch):
    script(monkeypatch, *[plan("pause", seconds=0.1, lateness=0.2)] * 2)
    network = GossipNetwork()
    run_programs(network, ticking(network) if has_lines else idle, 8)
    first, second = network._drawn.injected
    assert second.time - first.time == pytest.approx(0.3 + wait, abs=0.1)
    assert network._drawn.has_blind_block != has_lines


def test_a_silent_program_that_begins_to_tell_lines_is_aimed_at_again(monkeypatch):
    plans = [plan("pause", seconds=2, lateness=0), plan("pause", lateness=0.5)]
    script(monkeypatch, *plans, at=[None, "commits"])
    network = GossipNetwork()

    async def main(name):
        async with open_member(name, join=NAMES):
            await anyio.sleep(4)
            network.note("begins")
            await anyio.sleep(3)
            network.note("commits")
            await anyio.sleep_forever()

    run_programs(network, main, 9)
    assert network._drawn.injected[1].moment.endswith(" commits")


@ON_BOTH
def test_without_lines_a_pause_still_lets_a_lock_expire_in_a_narrow_window(new_network):
    """The lock is held for a fiftieth of the time, and is lost after a second."""

    def has_lost_its_lock(seed):
        network = new_network(seed)
        held = []

        async def main(name):
            async with open_member(name, join=NAMES):
                while True:
                    await anyio.sleep(0.49)
                    began = network.now
                    await anyio.sleep(0.01)
                    held.append(network.now - began)

        run_programs(network, main, 20, "pause", up_to={"pause": 2})
        assert network._drawn.has_blind_block
        assert "waits at test_moments.py:" in reported(network)
        return max(held) > 1

    assert sum(map(has_lost_its_lock, range(4))) >= 2


def test_a_cut_often_hits_exactly_one_link_and_sometimes_all(monkeypatch):
    script(monkeypatch, *[plan("cut", seconds=0.05, lateness=0)] * 30)
    network = GossipNetwork()

    async def play():
        async with network.clusters(*"abcde"), network.random_faults():
            await network.run_for(8)

    network.run(play)
    links = [
        len(fault.action.partition(" for")[0].split()) - 3 for fault in network._drawn.injected
    ]
    assert links.count(1) > len(links) / 3
    assert 4 in links


def test_the_report_says_if_the_end_of_the_block_has_cut_a_fault_short(monkeypatch):
    script(monkeypatch, plan("pause", seconds=1), plan("pause", seconds=40))
    network = GossipNetwork()
    run_programs(network, idle, 12)
    whole, cut_short = network._drawn.injected
    assert whole.action.endswith(" for 1 s")
    assert cut_short.action.endswith(" until the end of the block")


@ON_BOTH
def test_a_seed_repeats_its_faults_and_a_replay_can_leave_some_out(new_network):
    def play(only):
        network = new_network(1)
        network._drawn.only = only
        run_programs(network, ticking(network), 8, "crash")
        return network

    first = play(None)
    numbers = tuple(fault.number for fault in first._drawn.injected)
    assert len(numbers) > 3
    assert play(numbers).digest() == first.digest()
    (kept,) = play((1,))._drawn.injected
    assert kept == first._drawn.injected[0]
    assert not play(()).injected


def test_a_fault_keeps_its_aim_if_those_before_it_are_left_out():
    def moments(only):
        network = GossipNetwork(0)
        network._drawn.only = only

        async def main(name):
            async with open_member(name, join=NAMES):
                while True:
                    for step in ("selects", "charges", "inserts", "mails"):
                        await anyio.sleep(0.05)
                        network.note(step)

        run_programs(network, main, 12, "crash")
        return {fault.number: fault.moment.split()[-1] for fault in network._drawn.injected}

    among_all = moments(None)
    later = tuple(among_all)[3:7]
    assert moments(later) == {number: among_all[number] for number in later}


def test_thirty_seeds_find_a_lost_answer_in_two_milliseconds():
    """Nothing is scripted here: this is the block as a user gets it."""

    async def play(network, charges):
        async def main(name):
            async with open_member(name, join=NAMES, tags={"role": "pay"}) as cluster:

                @cluster.answers_json("pay")
                async def pay(order):
                    charges.append(order)
                    network.note(f"charge {order}")
                    await trio.sleep(0.002)

                await trio.sleep_forever()

        async with (
            network.programs(main, *NAMES),
            network.cluster("shop", join=NAMES) as shop,
            network.random_faults("crash", "terminate"),
        ):
            for order in range(10):
                await trio.sleep(1)
                await shop.ask_any_json("role=pay", "pay", order, again=True, timeout=10)

    def charges_twice(seed):
        network = GossipNetwork(seed)
        charges = []
        network.run(play, network, charges)
        return len(charges) > len(set(charges))

    assert any(map(charges_twice, range(30)))


def test_the_report_says_that_a_crash_has_ended_a_pause(monkeypatch):
    script(monkeypatch, plan("pause", seconds=5), plan("crash", on_top=True))
    network = GossipNetwork()
    run_programs(network, idle, 12)
    pause, crash = (fault.action for fault in network._drawn.injected)
    assert "(which ends the pause or hang)" in crash
    assert "which ends" not in pause


def test_the_calendar_skips_no_day_during_a_pause(monkeypatch):
    script(monkeypatch, plan("pause", seconds=2.5), at=["finishes"])
    network = GossipNetwork()
    periods = []

    async def report():
        periods.append(current_job().period)

    async def main(name):
        async with open_member(name, join=NAMES) as cluster:
            cluster.add_cron("report", "30 2 * * *", report)
            await trio.sleep_forever()

    async def play():
        async with network.programs(main, *NAMES):
            await network.run_for(5)
            async with network.random_faults():
                await network.run_calendar(4 * 86400)

    network.run(play)
    assert network.injected["pause"] == 1
    assert len(periods) == 4


def test_the_calendar_skips_no_period_that_the_end_of_a_wrong_clock_makes_due():
    network = GossipNetwork(1)
    periods = []

    async def report():
        periods.append(current_job().period)

    async def main(name):
        async with open_member(name, join=["a"]) as cluster:
            cluster.add_cron("report", "* * * * *", report)
            await trio.sleep_forever()

    async def play():
        async with network.programs(main, "a"):
            await network.run_for(5)
            async with network.random_faults("clock"):
                await network.run_calendar(12 * 60)

    network.run(play)
    assert len(periods) >= 11
    assert {later - earlier for earlier, later in pairwise(periods)} == {60}
