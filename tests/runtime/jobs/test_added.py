"""Jobs that the member owns, their mistakes, and what is logged of jobs that cannot run."""

from itertools import pairwise

import pytest
import trio

from trio_gossip import ClusterStoppedError, LocalProtocolError
from trio_gossip.services._jobs.hosts import OUTVOTED_PATIENCES


@pytest.mark.long
async def test_an_added_job_runs_without_a_task_and_moves_when_it_is_removed(three):
    runs = []

    async def tick(member):
        runs.append(member)

    handles = [each.add_every("job", 1, tick, each) for each in three]
    await trio.sleep(5)
    handles[0].remove()
    handles[0].remove()
    await trio.sleep(5)
    assert runs == [three[0]] * 5 + [three[1]] * 5


@pytest.mark.long
async def test_a_removed_job_can_be_added_again_at_once(three):
    runs = []

    async def work(version):
        runs.append(version)
        await trio.sleep_forever()

    for add in (three[0].add_singleton, lambda *a: three[0].add_every(a[0], 1, *a[1:])):
        for version in (1, 2):
            handle = add("job", work, version)
            await trio.sleep(3)
            handle.remove()
    assert runs == [1, 2, 1, 2]


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "warnings"), [(1, 1), (99, 0)])
async def test_a_singleton_warns_if_it_returns(three, caplog, seconds, warnings):
    handle = three[0].add_singleton("job", lambda: trio.sleep(seconds))  # noqa: ASYNC105 - awaited
    await trio.sleep(3)
    handle.remove()
    await trio.sleep(1)
    assert caplog.text.count("the singleton job 'job' has returned") == warnings


@pytest.mark.long
@pytest.mark.parametrize(("leaves_after", "count"), [(0.5, 2), (1.1, 2), (3, 1)])
async def test_a_run_that_raises_as_its_member_leaves_is_repeated(three, leaves_after, count):
    runs, began = [], trio.Event()

    async def dump():
        runs.append(1)
        began.set()
        await trio.sleep(1)
        raise ChildProcessError

    for each in three:
        each.add_every("job", 30, dump, again=True)
    await began.wait()
    await trio.sleep(leaves_after)
    await three[0].leave()
    await trio.sleep(10)
    assert len(runs) == count


async def needs_two(one, two):
    pass


def generator():
    yield


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "options", "error", "message"),
    [
        (("0 3 * *", trio.sleep, 0), {}, LocalProtocolError, "it has 4 fields"),
        (("@daily", trio.sleep, 0), {"tz": "Berlin"}, LocalProtocolError, "unknown time zone"),
        (("@daily", trio.sleep, 0), {"timeout": 0}, LocalProtocolError, "more than 0"),
        (("@daily", None), {}, TypeError, "without calling it"),
        (("@daily", needs_two, 1), {}, TypeError, "needs_two cannot be called .* 'two'"),
        (("@daily", generator), {}, TypeError, "is a generator"),
    ],
)
async def test_a_mistake_raises_at_the_call(alone, arguments, options, error, message):
    with pytest.raises(error, match=message):
        alone.add_cron("job", *arguments, **options)
    await trio.sleep(1)
    assert alone.jobs() == []


async def test_a_member_has_each_job_once_and_adds_none_after_its_end(gossip_network, nursery):
    async with gossip_network.clusters("a") as (a,):
        handle = a.add_every("added", 1, trio.sleep, 0)
        with trio.move_on_after(1):
            async with trio.open_nursery() as calls:
                calls.start_soon(a.run_every, "called", 1, trio.sleep, 0)
                await trio.sleep(0.5)
                for key in ("added", "called"):
                    with pytest.raises(LocalProtocolError, match="already has the job"):
                        a.add_singleton(key, trio.sleep_forever)
    handle.remove()
    with pytest.raises(ClusterStoppedError):
        a.add_every("late", 1, trio.sleep, 0)


@pytest.mark.long
async def test_a_singleton_that_raises_is_offered_again_after_a_growing_pause(
    gossip_network, caplog
):
    starts = []

    async def consume():
        starts.append(trio.current_time())
        await trio.sleep(100 if len(starts) == 9 else 0)
        raise SystemExit(3) if len(starts) % 2 else ConnectionError

    async with gossip_network.clusters("a") as (a,):
        a.add_singleton("job", consume)
        await trio.sleep(290)
    pauses = [round(later - earlier) for earlier, later in pairwise(starts)]
    assert pauses[:10] == [1, 2, 4, 8, 16, 32, 60, 60, 101, 2]
    assert "offers it again after a pause" in caplog.text


@pytest.mark.long
async def test_a_singleton_in_its_pause_is_not_taken_for_a_removed_job(three):
    handle = three[0].add_singleton("job", trio.sleep, -1)
    await trio.sleep(50)
    assert [(each.is_wanted, each.offers) for each in three[1].jobs()] == [(True, ())]
    with pytest.raises(LocalProtocolError, match="is still offered"):
        await three[1].forget_job("job")
    handle.remove()
    handle = three[0].add_every("job", 1, trio.sleep, 0)
    await trio.sleep(3)
    assert three[1].jobs()[0].last_outcome == "succeeded"


@pytest.mark.long
async def test_an_error_that_ends_a_call_is_logged(three, caplog):
    with pytest.raises(LocalProtocolError):
        await three[0].run_cron("typo", "0 24 * * *", trio.sleep, 0)
    three[0].add_every("twice", 1, trio.sleep, 0)
    await trio.sleep(1)
    with pytest.raises(LocalProtocolError):
        await three[0].run_every("twice", 1, trio.sleep, 0)
    assert [text.partition(" is not offered")[0] for text in caplog.messages] == [
        "the job 'typo'",
        "the job 'twice'",
    ]


@pytest.mark.long
async def test_a_job_that_its_options_keep_from_running_says_what_it_waits_for(three, caplog):
    three[1].update_tags({"role": "web"})
    for each in three:
        each.add_every("served", 1, trio.sleep, 0, tag="role=web", majority_of=3)
    three[0].add_every("tagged", 1, trio.sleep, 0, tag="role=worker")
    three[0].add_singleton("voted", trio.sleep_forever, majority_of=3, voters="role=web")
    await trio.sleep(25)
    assert caplog.messages == []
    await trio.sleep(6)
    assert sorted(caplog.messages) == [
        "no member runs 'tagged': waiting for a member with the tag role=worker to offer it",
        (
            "no member runs 'voted': waiting for a majority: 2 members with the tag role=web"
            " must be alive, and 1 are"
        ),
    ]


@pytest.mark.long
@pytest.mark.parametrize(("majority_of", "runs_alone"), [(None, True), (3, False)])
async def test_a_lone_survivor_takes_over_after_a_wait_unless_the_job_needs_a_majority(
    gossip_network, majority_of, runs_alone
):
    runners = set()

    async def work(name):
        runners.add(name)
        try:
            await trio.sleep_forever()
        finally:
            runners.remove(name)

    async with gossip_network.clusters(*"abc", job_patience=5) as members:
        owner, _, last = (each.name for each in members[0].owners("job", 3))
        for each in members:
            each.add_singleton("job", work, each.local.name, majority_of=majority_of)
        await trio.sleep(5)
        with gossip_network.isolate(last):
            await trio.sleep(25)
            assert runners == {owner}
            await trio.sleep(OUTVOTED_PATIENCES * members[0].config.job_patience - 35)
            assert runners == {owner}
            await trio.sleep(30)
            assert (last in runners) is runs_alone
        await trio.sleep(60)
        assert runners == {owner}


@pytest.mark.long
@pytest.mark.parametrize("is_alone", [False, True])
async def test_a_runner_that_few_members_reach_hands_over_if_it_can(gossip_network, is_alone):
    runs = []

    async def tick(name):
        runs.append(name)

    async with gossip_network.clusters(*"abcdef") as members:
        runner, bridge, *others = (each.name for each in members[0].owners("job", 6))
        for name in [runner] if is_alone else [runner, bridge, *others]:
            gossip_network.cluster_of(name).add_every("job", 2, tick, name)
        await trio.sleep(5)
        gossip_network.partition([runner], others)
        await trio.sleep(10)
        runs.clear()
        await trio.sleep(30)
    assert runs == [runner if is_alone else bridge] * 15


@pytest.mark.long
async def test_the_last_member_without_a_store_names_the_schedules_that_matter(
    gossip_network, caplog
):
    async with gossip_network.clusters("a") as (a,):
        a.add_every("frequent", 60, trio.sleep, 0)
        a.add_cron("nightly", "@daily", trio.sleep, 0)
        await trio.sleep(1)
        await a.leave()
    assert "so 'nightly' would miss periods" in caplog.text


@pytest.mark.long
async def test_a_singleton_that_has_returned_runs_again_on_a_higher_ranked_newcomer(
    gossip_network, caplog
):
    runners = []

    async def work(name):
        runners.append(name)

    async with gossip_network.clusters("a", "b") as members:
        higher, lower = (member.name for member in members[0].owners("job", 2))
    async with gossip_network.cluster(lower) as first:
        first.add_singleton("job", work, lower)
        await trio.sleep(6)
        async with gossip_network.cluster(higher, join=lower) as newcomer:
            newcomer.add_singleton("job", work, higher)
            await trio.sleep(6)
    assert runners == [lower, higher]
    assert "has returned, but can run again when members join or leave" in caplog.text
