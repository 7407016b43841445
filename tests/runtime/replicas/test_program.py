"""How a replica calls the program's functions, and what becomes of their errors."""

import threading

import pytest
import trio
from trio.testing import assert_checkpoints

from tests.runtime.replicas.scripted import NAME, snapshot_of
from trio_gossip import LocalProtocolError
from trio_gossip._runtime.driver import REMARK_SECONDS
from trio_gossip._runtime.replicas import program as program_module
from trio_gossip._runtime.replicas.program import WARNING_SHARE, Program, run_here, thread_runner

LIMIT = 100_000


class Panic(BaseException):
    """What an extension in Rust raises."""


def program_of(me, snapshot=None, merge=None, run=run_here):
    return Program(me.driver, NAME, snapshot or me.process.snapshot, merge or me.process.merge, run)


def raising(error):
    def function(*_):
        raise error

    return function


@pytest.mark.parametrize("kind", [SystemExit, KeyboardInterrupt, Panic])
@pytest.mark.parametrize("in_thread", [False, True])
async def test_only_an_exit_in_the_main_thread_can_stop_the_member(me, kind, in_thread):
    error = kind()
    run = thread_runner() if in_thread else run_here
    is_main = not in_thread and threading.current_thread() is threading.main_thread()
    for call in (
        program_of(me, snapshot=raising(error), run=run).snapshot,
        lambda: program_of(me, merge=raising(error), run=run).merge_snapshot(b""),
    ):
        with pytest.raises((kind, RuntimeError)) as caught:
            await call()
        if is_main and kind is not Panic:
            assert caught.value is error
        else:
            assert (caught.type, caught.value.__cause__) == (RuntimeError, error)


async def coroutine_function(*_):
    """Stand for a function that the program has declared async by mistake."""


@pytest.mark.parametrize("argument", ["snapshot", "merge"])
@pytest.mark.parametrize("function", [b"state", coroutine_function])
async def test_both_functions_must_be_plain(me, argument, function):
    with pytest.raises(TypeError, match=f"{argument} must be a plain function"):
        program_of(me, **{argument: function})


async def test_a_result_of_the_wrong_type_is_an_error(me):
    program = program_of(me, merge=lambda data: coroutine_function(data))
    with pytest.raises(TypeError, match="returned a coroutine"):
        await program.merge_snapshot(b"")
    with pytest.raises(TypeError, match="must return bytes, not bytearray"):
        await program_of(me, snapshot=bytearray).snapshot()


@pytest.mark.parametrize("settings", [{"message_bytes_max": LIMIT}])
async def test_a_snapshot_is_logged_near_its_limit_and_refused_at_it(me, autojump_clock):
    near = round(WARNING_SHARE * LIMIT)
    for size, warnings in [(near - 1, 0), (near, 1), (LIMIT - 1, 2)]:
        assert len(await program_of(me, bytes(size).strip).snapshot()) == size
        assert len(me.warnings) == warnings
        await trio.sleep(REMARK_SECONDS + 1)
    too_large = program_of(me, lambda: bytes(LIMIT))
    assert len(await too_large.snapshot_of_any_size()) == LIMIT
    with pytest.raises(LocalProtocolError, match=f"has {LIMIT} bytes"):
        await too_large.snapshot()


@pytest.mark.parametrize(
    ("theirs", "has_changed", "still_differs"),
    [
        ([b"ours"], False, False),
        ([], False, True),
        ([b"ours", b"new"], True, False),
        ([b"new"], True, True),
    ],
)
async def test_a_merge_tells_which_side_had_more(me, theirs, has_changed, still_differs):
    me.process.words = {b"ours"}
    assert await program_of(me).merge_snapshot(snapshot_of(*theirs)) == (has_changed, still_differs)


async def test_deltas_are_merged_in_order_and_in_slices_of_time(me, monkeypatch):
    steps = []

    async def run(function):
        steps.append([])
        return function()

    # Each delta takes a second.
    monkeypatch.setattr(program_module, "monotonic", lambda: 1000 + sum(map(len, steps)))
    monkeypatch.setattr(program_module, "slice_seconds", lambda: 2)
    program = program_of(me, merge=lambda delta: steps[-1].append(delta), run=run)
    with assert_checkpoints():
        await program.merge_deltas([b"1", b"2", b"3", b"4", b"5"])
    assert steps == [[b"1", b"2"], [b"3", b"4"], [b"5"]]
    assert me.warnings == []


async def test_each_delta_that_fails_is_counted_and_holds_up_no_other(me):
    await program_of(me).merge_deltas([b"", b"delta word", b""])
    assert me.process.words == {b"word"}
    assert me.failures == {"replica_delta_failed": 2}
    assert me.warnings == ["replica 'sets' could not merge a delta"]


async def test_deltas_for_a_closed_loop_count_as_one_failure(me):
    await program_of(me, run=raising(RuntimeError("closed"))).merge_deltas([b"1", b"2"])
    assert me.failures == {"replica_delta_failed": 1}


async def test_a_failure_is_logged_with_its_detail_but_rate_limited_without(me):
    for detail in ("why", "another reason"):
        program_of(me).report_failure("has failed", ValueError(detail))
    assert me.warnings == ["replica 'sets' has failed: why"]
    assert me.failures == {"replica_exchange_failed": 2}
