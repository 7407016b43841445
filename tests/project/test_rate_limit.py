"""The rate limit of "Coming from Redis", and what the page says a change of owner can miss."""

import inspect
from itertools import count
from unittest.mock import Mock

import pytest
import recipes

from tests.project.test_recipes import NAMES, TAGS, owner, play, play_pair

pytestmark = pytest.mark.long

WINDOW_SECONDS = 24


def serve(cluster, requests=100, seconds=WINDOW_SECONDS):
    recipes.serve_rate_limit(cluster, requests, seconds)


async def spend(cluster, requests, client="ann"):
    """Make requests, and return how many were allowed."""
    return sum([await recipes.is_allowed(cluster, client) for _ in range(requests)])


def find_client_of(cluster, name):
    clients = (f"client-{number}" for number in count())
    return next(client for client in clients if cluster.owners(client)[0].name == name)


@pytest.mark.parametrize("limit", [0, 1, 20, 21, 50])
def test_each_client_gets_exactly_its_limit_in_each_window(limit):
    seconds = 3

    async def test(network, caller):
        half = limit // 2
        assert await spend(caller, half) == half  # which can leave some requests unwritten
        await network.run_for(seconds + 0.1)
        assert await spend(caller, limit + 5) == limit
        assert await spend(caller, half, "bob") == half
        await network.run_for(seconds - 1)
        assert await spend(caller, limit + 5, "bob") == limit - half

    play(lambda cluster: serve(cluster, limit, seconds), test)


def test_an_agent_that_hangs_holds_up_no_check():
    async def test(network, caller):
        async with network.cluster("agent", join="caller"):
            await network.wait_agreed()
            client = find_client_of(caller, "agent")
            with network.pause("agent"):
                assert await spend(caller, 3, client) == 3

    play(serve, test)


@pytest.mark.parametrize(("limit", "writes"), [(20, 20), (100, 21)])
def test_a_window_takes_at_most_21_writes(limit, writes):
    async def test(network, a, b):
        serve(a, limit)
        windows = b.expiring("rate-windows", ttl=WINDOW_SECONDS)
        seen = set()
        for _ in range(limit + 30):
            await spend(a, 1)
            await network.run_for(0.01)
            seen.add(windows.get("ann"))
        assert len(seen) == writes

    play_pair(test)


@pytest.mark.parametrize(
    ("stop", "limit", "used", "missed"),
    [
        ("terminate", 100, 50, 4),
        ("terminate", 100, 100, 0),
        ("crash", 20, 4, 0),
        ("crash", 100, 1, 0),
        ("crash", 100, 50, 4),
        ("crash", 100, 51, 0),
    ],
)
def test_the_next_owner_keeps_the_window_and_misses_under_a_twentieth(stop, limit, used, missed):
    async def test(network, caller):
        assert await spend(caller, 1) == 1
        await network.run_for(8)
        assert await spend(caller, used - 1) == used - 1
        await network.run_for(1)
        await getattr(network, stop)(owner(caller, "ann"))
        await network.run_for(10)
        assert await spend(caller, limit + 5) == limit - used + missed
        await network.run_for(WINDOW_SECONDS - 18)  # a second after the window's end
        assert await spend(caller, 1) == 1

    play(lambda cluster: serve(cluster, limit), test)


def test_a_deploy_fails_no_request_and_misses_under_a_twentieth_for_each_change_of_owner():
    async def test(network, caller):
        allowed = await spend(caller, 10)
        for name in NAMES:
            await network.terminate(name)
            allowed += await spend(caller, 10)
            await network.restart(name)
            await network.wait_agreed()
            allowed += await spend(caller, 10)
        assert allowed == 70
        allowed += await spend(caller, 100)
        assert 100 < allowed <= 100 + 2 * 4  # the key has left its owner, and has returned

    play(lambda cluster: serve(cluster, seconds=60), test)  # one window holds the whole deploy


@pytest.mark.parametrize(("pause", "left"), [(0, 50), (WINDOW_SECONDS - 5, 99)])
def test_an_owner_that_gets_a_client_back_counts_only_requests_of_this_window(pause, left):
    async def test(network, a, _):
        serve(a)
        async with network.cluster("new", join=["a"], tags=TAGS) as new:
            await network.wait_agreed()
            client = find_client_of(a, "new")
            await spend(a, 1, client)  # the newcomer has no handler yet
            await network.run_for(10)
            await spend(a, 49, client)
            serve(new)
            await network.run_for(pause + 1)
            assert await spend(new, 1, client) == 1  # written only if it starts a window
            await new.leave()
        assert await spend(a, 105, client) == left

    play_pair(test)


def test_an_owner_forgets_the_windows_that_have_ended():
    async def test(network, a, _):
        cluster = Mock(expiring=a.expiring)
        serve(cluster)
        (handler,) = cluster.answers_json.return_value.call_args.args
        unwritten = inspect.getclosurevars(handler).nonlocals["unwritten"]
        for number in range(300):
            assert await handler(f"client-{number % 100}")
        await network.run_for(WINDOW_SECONDS - 1)
        assert len(unwritten) == 100
        await network.run_for(3)
        assert not unwritten

    play_pair(test)


@pytest.mark.parametrize(("held", "left"), [(["ended", 100], None), (None, 30)])
def test_a_key_that_changes_between_the_two_reads_starts_a_new_window(held, left):
    async def test(*_):
        cluster = Mock()
        serve(cluster)
        (handler,) = cluster.answers_json.return_value.call_args.args
        windows = cluster.expiring.return_value
        windows.get_json = lambda _, default: held or default
        windows.time_left.return_value = left
        assert await handler("ann")
        _, (window, used) = windows.set_json.call_args.args
        assert window not in (None, "ended")
        assert used == 1

    play_pair(test)


def test_clocks_that_differ_do_not_make_the_rate_limit_refuse_a_modest_client():
    async def test(network, caller):
        network.set_clock("caller", 0.05)
        for _ in range(60):  # 12 a second, of the 15 that are allowed
            sessions = caller.expiring("sessions", ttl=1800)
            sessions.set_json("id", "ann")
            await sessions.flush()
            assert await recipes.is_allowed(caller, "ann")
            await network.run_for(1 / 12)

    play(lambda cluster: recipes.serve_rate_limit(cluster, requests=15, seconds=1), test)
