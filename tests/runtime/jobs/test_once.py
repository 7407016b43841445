"""``run_once`` in virtual time."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.runtime.jobs.migration import Migration
from trio_gossip import JobFailedError, LocalProtocolError, current_job
from trio_gossip.services._jobs import archive


@pytest.mark.long
async def test_every_call_returns_after_one_success_and_sees_its_writes(three, nursery):
    migration = Migration(nursery)
    migration.offer(*three, three[0])
    await trio.sleep(1.4)
    assert migration.returned == []
    await trio.sleep(0.2)
    assert (len(migration.begun), migration.returned) == (1, [b"7" * 2000] * 4)
    (status,) = three[2].jobs()
    assert (status.is_done, status.last_outcome, status.offers) == (True, "succeeded", ())


@pytest.mark.long
async def test_it_does_not_run_again_after_every_process_was_replaced(gossip_network, nursery):
    migration = Migration(nursery)
    async with gossip_network.clusters("a", "b") as (a, _):
        await a.run_once("job", migration.run, a)
        for name in "abab":  # none of these processes offers the job
            await gossip_network.cluster_of(name).leave()
            await gossip_network.restart(name)
        migration.offer(*map(gossip_network.cluster_of, "ab"))
        await trio.sleep(10)
    assert (len(migration.begun), len(migration.returned)) == (1, 2)


@pytest.mark.long
async def test_an_error_is_logged_and_the_next_member_tries(three, nursery, caplog):
    migration = Migration(nursery, broken=three[:2])
    migration.offer(*three)
    await trio.sleep(5)
    (status,) = three[2].jobs()
    assert (status.failures, status.last_error, migration.returned) == (2, "ConnectionError", [])
    await trio.sleep(5)
    assert (migration.begun, len(migration.returned)) == (three, 3)
    assert caplog.text.count("it will be tried again") == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("end", "seconds", "runs"), [("leave", 5, 1), ("leave", 20, 2), ("crash", 5, 2)]
)
async def test_a_drain_lets_it_finish_and_an_interrupted_run_is_repeated(
    gossip_network, three, nursery, end, seconds, runs
):
    migration = Migration(nursery, seconds)
    migration.offer(*three)
    await trio.sleep(1)
    await (three[0].leave() if end == "leave" else gossip_network.crash(three[0]))
    await trio.sleep(30)
    assert migration.begun == three[:runs]
    assert migration.most == 1 or end == "crash"
    assert three[2].jobs()[0].is_done


@pytest.mark.long
async def test_a_higher_ranked_member_does_not_interrupt_it(three, nursery):
    migration = Migration(nursery)
    migration.offer(three[2])
    await trio.sleep(0.5)
    migration.offer(three[0])
    await trio.sleep(2)
    assert (migration.begun, len(migration.returned)) == ([three[2]], 2)


@pytest.mark.long
async def test_a_member_without_the_tag_only_waits(three, nursery):
    migration = Migration(nursery)
    three[2].update_tags({"role": "db"})
    migration.offer(*three, tag="role=db")
    await trio.sleep(2)
    assert (migration.begun, len(migration.returned)) == ([three[2]], 3)


@pytest.mark.long
async def test_a_function_that_swallows_its_cancellation_has_not_succeeded(three):
    async def swallow():
        scope.cancel()
        with suppress(trio.Cancelled):
            await trio.sleep_forever()

    with trio.CancelScope() as scope:
        await three[0].run_once("job", swallow)
    await trio.sleep(1)
    assert not any(each.is_done for each in three[1].jobs())


@pytest.mark.long
async def test_a_function_that_finishes_in_spite_of_its_cancellation_has_succeeded(three):
    async def finish():
        with trio.move_on_after(0.1):
            await trio.sleep_forever()
        with trio.CancelScope(shield=True):
            scope.cancel()
            await trio.sleep(0.1)
        assert current_job().period is None

    with trio.CancelScope() as scope:
        await three[0].run_once("job", finish)
    await trio.sleep(1)
    assert three[1].jobs()[0].is_done


@pytest.mark.long
async def test_forgetting_a_finished_job_is_logged_and_counted(three, monkeypatch, caplog):
    monkeypatch.setattr(archive, "SPARE_RECORDS_MAX", 2)
    for key in "xyz":
        await three[0].run_once(key, trio.sleep, 0)
    await trio.sleep(1)
    for member in three:
        assert [each.key for each in member.jobs()] == ["y", "z"]
        assert member.statistics().engine.counters["job_forgotten"] == 1
    assert "'x' is forgotten" in caplog.text


async def test_it_needs_the_native_wire(gossip_network):
    async with gossip_network.cluster("a", wire="memberlist") as a:
        with pytest.raises(LocalProtocolError, match="native wire"):
            await a.run_once("job", trio.sleep, 0)


@pytest.mark.long
async def test_a_member_gets_another_turn_after_all_have_failed(three, nursery):
    migration = Migration(nursery, broken=three)
    migration.offer(*three)
    await trio.sleep(10)
    migration.broken = [three[0], three[2]]
    await trio.sleep(30)
    assert (migration.begun, len(migration.returned)) == ([*three, *three[:2]], 3)


@pytest.mark.long
async def test_an_attempt_that_ends_its_process_counts_as_a_failure(gossip_network, three, nursery):
    migration = Migration(nursery, 1000)
    migration.offer(*three)
    await trio.sleep(1)
    for member in three[:2]:
        await gossip_network.crash(member)
        await trio.sleep(10)
    (status,) = three[2].jobs()
    assert (migration.begun, status.failures, status.last_outcome) == (three, 2, "interrupted")


@pytest.mark.long
async def test_a_done_job_is_not_failing_because_of_an_attempt_across_a_partition(
    gossip_network, three, nursery
):
    migration = Migration(nursery, broken=three[1:])
    migration.offer(*three)
    await trio.sleep(0.5)
    with gossip_network.isolate(three[0]):
        await trio.sleep(40)
    await trio.sleep(30)
    assert len(migration.begun) > 1
    for member in three:
        (job,) = member.jobs()
        assert (job.is_done, job.last_outcome, job.failures) == (True, "succeeded", 0)


async def give_up(members, function, **limits):
    """Make the call on each member, and return the errors' messages."""
    errors = []

    async def call(member):
        with pytest.raises(JobFailedError) as caught:
            await member.run_once("job", function, **limits)
        errors.append(str(caught.value))

    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(call, member)
    return errors


@pytest.mark.long
@pytest.mark.parametrize("attempts", [1, 2, 5])
async def test_all_calls_raise_after_the_attempts_and_a_later_call_tries_again(three, attempts):
    runs = []

    async def broken():
        runs.append(1)
        raise KeyError("column")

    for number in (1, 2):
        errors = await give_up(three, broken, attempts=attempts)
        assert set(errors) == {
            "the once-only job 'job' was given up: its last run raised KeyError: 'column'"
        }
        assert len(runs) == number * attempts
    await three[2].run_once("job", trio.lowlevel.checkpoint, attempts=1)


@pytest.mark.long
async def test_a_call_that_comes_after_a_failure_raises_with_the_others(three, nursery):
    migration = Migration(nursery, broken=three)
    nursery.start_soon(partial(give_up, three[:1], partial(migration.run, three[0]), attempts=3))
    await trio.sleep(5)
    await give_up(three[1:], partial(migration.run, three[0]), attempts=3)
    assert len(migration.begun) == 3


@pytest.mark.long
async def test_a_call_without_limits_goes_on_when_others_give_up(three, nursery):
    migration = Migration(nursery, broken=three[:1])
    nursery.start_soon(partial(give_up, three[:1], partial(migration.run, three[0]), attempts=1))
    await trio.sleep(0.5)
    await three[1].run_once("job", migration.run, three[1])
    assert migration.begun == three[:2]


@pytest.mark.long
@pytest.mark.parametrize(("attempts", "count"), [(None, 1), (2, 2)])
async def test_a_timeout_stops_each_run(three, attempts, count):
    runs = []

    async def hang():
        runs.append(1)
        await trio.sleep_forever()

    errors = await give_up(three, hang, timeout=3, attempts=attempts)
    assert (len(runs), {each.endswith("its last run timed out") for each in errors}) == (
        count,
        {True},
    )


@pytest.mark.long
async def test_a_timeout_also_ends_quick_failures_and_the_wait_for_a_majority(three, nursery):
    migration = Migration(nursery, broken=three)
    await give_up(three, partial(migration.run, three[0]), timeout=10)
    assert len(migration.begun) == 3
    for error in await give_up(three, trio.sleep_forever, timeout=10, majority_of=7):
        assert error.endswith("waiting for a majority: 4 members must be alive, and 3 are")


@pytest.mark.long
async def test_the_pauses_of_a_later_call_with_attempts_start_at_a_second_again(three):
    for _ in range(3):
        with trio.fail_after(4), pytest.raises(JobFailedError):
            await three[0].run_once("job", trio.sleep, -1, attempts=3)
