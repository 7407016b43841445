"""Cancel, kill or break a member at every step of a short run, and check that nothing leaks.

The run of ``a`` (open, join, read events, send reliably, ping, leave) takes a few hundred steps of
trio's scheduler. Each iteration interrupts it at a different step, and then checks for leftover
tasks, endpoints, streams and warnings. Member ``b`` must be unaffected.
"""

import errno
import gc
import warnings

import pytest
import trio

from tests.engine.faulty import let_hook_errors_escape
from tests.runtime.life import run
from tests.runtime.world import catching, config_of, seed_of, until
from tests.tiers import first_in_ci
from trio_gossip import (
    JoinError,
    LocalProtocolError,
    PeerUnreachableError,
    RemoteProtocolError,
    open_cluster,
)

SLICES = 4
"""Number of tests that share the steps, so that they can run in parallel. CI runs the first."""


@pytest.fixture(autouse=True)
def _collect_garbage():
    """Fail the test on leaks that only garbage collection reveals (coroutines, sockets)."""
    yield
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        gc.collect()


@pytest.mark.long
def test_an_uninterrupted_run_ends_without_an_error():
    for how in ("open", "serve"):
        outcome = run(how=how)
        assert outcome.error is None
        assert not outcome.cancelled
        assert outcome.steps > 100
    assert run(ask=10_000).asked > 1


@pytest.mark.long
@pytest.mark.parametrize("part", first_in_ci(1, range(SLICES)))
@pytest.mark.parametrize("how", first_in_ci(1, ["open", "serve"]))
def test_a_run_cancelled_at_any_step_leaks_nothing(how, part):
    step, cancelled = part + 1, 0
    while True:
        outcome = run(step, how=how)
        assert outcome.error is None, f"cancelled at step {step}: {outcome.error!r}"
        if outcome.steps < step:
            break
        cancelled += outcome.cancelled
        step += SLICES
    assert cancelled > 20


@pytest.mark.long
@pytest.mark.parametrize("part", first_in_ci(1, range(SLICES)))
def test_killing_the_peer_at_any_step_raises_only_expected_errors(part):
    step, errors = part + 1, set()
    while True:
        outcome = run(step, action="kill")
        if outcome.error is not None:
            assert isinstance(outcome.error, ALLOWED), repr(outcome.error)
            errors.add(type(outcome.error))
        if outcome.steps < step:
            break
        step += SLICES
    assert errors


ALLOWED = (
    JoinError,
    PeerUnreachableError,
    RemoteProtocolError,
    LocalProtocolError,
    ExceptionGroup,  # from the test's own nursery around two calls
)


@pytest.mark.long
@pytest.mark.parametrize("part", first_in_ci(1, range(SLICES)))
@pytest.mark.parametrize("how", ["open", "serve"])
def test_a_transport_error_at_any_call_propagates_and_ends_the_run(how, part):
    last = run(how=how).calls
    assert last > 20
    for call in range(part + 1, last + 1, SLICES):
        error = OSError(errno.EIO, f"broken at call {call}")
        outcome = run(how=how, call=call, error=error)
        # The error is in a group only if the run has its own nursery; test_errors checks that.
        assert leaves(outcome.error) == [error], f"call {call}: {outcome.error!r}"


def leaves(error):
    """Return the leaf exceptions of a possibly nested exception group."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in leaves(inner)]
    return [error]


@pytest.mark.long
def test_an_engine_error_at_any_call_propagates_and_ends_the_run(monkeypatch):
    let_hook_errors_escape(monkeypatch)
    for kind in (KeyError, OSError, trio.BrokenResourceError, trio.ClosedResourceError):
        times = 0
        while True:
            times += 1
            error = kind("from the hook")
            outcome = run(ask=times, error=error)
            if outcome.asked < times:
                break
            assert outcome.error is error, f"{kind} at {times}: {outcome.error!r}"
            assert outcome.asked == times
        assert times > 1


@pytest.mark.long
async def test_an_error_in_the_with_block_at_any_step_propagates_unwrapped(world):
    for step in range(0, 40, 3):
        await raise_in_block(world, step)
        await world.kill("b")


async def raise_in_block(world, step):
    b = await world.start("b")
    error = KeyError(step)
    async with world.network.transport("10.0.0.1") as transport:
        before = trio.lowlevel.current_statistics().tasks_living
        with catching() as caught:
            async with open_cluster(config_of("a"), transport) as cluster:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(cluster.join, [seed_of("b")])
                    for _ in range(step):
                        await trio.lowlevel.checkpoint()
                    nursery.cancel_scope.cancel()
                raise error
        await until(lambda: not b.statistics().streams)
        assert trio.lowlevel.current_statistics().tasks_living == before
    assert caught == [error]
