"""What a member says while it waits for silent hosts, and how ``forget`` ends the wait."""

import shlex
from contextlib import asynccontextmanager

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.jobs.probes import Probe
from trio_gossip import LocalProtocolError, MemberState
from trio_gossip._api.job_records import job_records
from trio_gossip._runtime.jobs.waiting import HOSTS_NAMED_MAX, MEMBERS_NAMED_MAX, describe_wait
from trio_gossip.services._jobs.hosts import OUTVOTED_PATIENCES, Side, Wait

KIND = "waiting for hosts"
BEGUN = "this member does not run 'job', because silent hosts"
ENDED = "jobs resume, because"
EXPIRED = "jobs resume although"


@asynccontextmanager
async def with_a_singleton(network, names, **settings):
    async with network.clusters(*names, **settings) as members:
        for member in members:
            member.add_singleton("job", Probe())
        await network.run_for(15)
        yield members


def lose(network, names):
    """Cut members off for good, and pause them, since nothing that they do can be seen any more."""
    for name in names:
        network.isolate(name)
        network.pause(name)


def count(caplog, start):
    return sum(message.startswith(start) for message in caplog.messages)


def advised_names(text):
    return shlex.split(text.partition("trio-gossip forget")[2])


def runners(member):
    (status,) = member.jobs()
    return list(status.runners)


def is_troubled(member):
    return bool(member._troubles()[KIND])


async def until_troubled(network, member):
    with trio.fail_after(60):
        while not is_troubled(member):
            await network.run_for(0.5)


def test_the_text_names_the_hosts_the_time_and_a_command_for_a_shell():
    text = describe_wait(Wait(("10.0.0.2", "10.0.0.3"), ("b", "web 1"), 400), 110)
    assert "10.0.0.2, 10.0.0.3." in text
    assert "in 290 s" in text
    assert advised_names(text) == ["b", "web 1"]


def test_the_text_has_a_limit():
    hosts = tuple(f"host-{number}" for number in range(HOSTS_NAMED_MAX + 5))
    members = tuple(f"member-{number}" for number in range(MEMBERS_NAMED_MAX + 1))
    text = describe_wait(Wait(hosts, members, 1), 0)
    assert (text.count("host-"), text.count("member-")) == (HOSTS_NAMED_MAX, MEMBERS_NAMED_MAX)
    assert "and 5 more" in text
    assert "names further members" in text


@pytest.mark.long
async def test_only_the_smaller_side_reports_its_wait_and_does_so_once(gossip_network, caplog):
    async with with_a_singleton(gossip_network, "abc") as (a, b, c):
        with gossip_network.isolate("a"):
            await gossip_network.run_for(100)
            assert [is_troubled(member) for member in (a, b, c)] == [True, False, False]
            (record,) = job_records(a.jobs())
            assert advised_names(record["wait_reason"]) == ["b", "c"]
            now = driver_of(a).features.jobs.board.wall_us() / 1e6
            assert 200 < record["wait_until"] - now < 300
            assert b.jobs()[0].wait_reason is None
        await gossip_network.run_for(30)
        assert not is_troubled(a)
        assert a.jobs()[0].wait_until is None
        assert [count(caplog, line) for line in (BEGUN, ENDED, EXPIRED)] == [1, 1, 0]
        assert "no member runs" not in caplog.text


@pytest.mark.long
async def test_a_short_outage_is_not_reported_as_a_wait(gossip_network, caplog):
    async with with_a_singleton(gossip_network, "abc") as (_, b, _):
        with gossip_network.isolate("b"), trio.fail_after(60):
            while b.jobs()[0].wait_reason is None:
                await gossip_network.run_for(0.1)
        await gossip_network.run_for(30)
        assert count(caplog, BEGUN) == 0


@pytest.mark.long
async def test_a_wait_that_reaches_its_limit_warns_of_two_runners(gossip_network, caplog):
    async with with_a_singleton(gossip_network, "abc", job_patience=4) as (a, _, _):
        gossip_network.isolate("a")
        await gossip_network.run_for(OUTVOTED_PATIENCES * a.config.job_patience + 30)
        assert runners(a) == ["a"]
        assert not is_troubled(a)
        assert [count(caplog, line) for line in (BEGUN, ENDED, EXPIRED)] == [1, 0, 1]


@pytest.mark.long
async def test_a_member_whose_jobs_are_not_held_up_reports_no_wait(gossip_network, caplog):
    async with gossip_network.clusters(*"abc") as (a, b, c):
        a.add_singleton("keeps running", Probe())
        for member in (b, c):
            member.add_singleton("offered elsewhere", Probe())
        for member in (a, b, c):
            member.add_singleton("never waits", Probe(), majority_of=1)
            member.add_singleton("needs a tag", Probe(), tag="role=worker")
        await gossip_network.run_for(15)
        gossip_network.isolate("a")
        await gossip_network.run_for(60)
        assert driver_of(a).features.jobs.board.hosts.side is Side.WAITING
        assert not is_troubled(a)
        assert "this member does not run" not in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("delay", [0, 60], ids=["at once", "later"])
@pytest.mark.parametrize(("left", "lost"), [("c", "ab"), ("de", "abc")], ids=["alone", "a pair"])
async def test_the_advised_command_ends_the_wait_on_the_whole_side(
    gossip_network, caplog, left, lost, delay
):
    async with with_a_singleton(gossip_network, lost + left):
        side = [gossip_network.cluster_of(name) for name in left]
        lose(gossip_network, lost)
        await until_troubled(gossip_network, side[0])
        await gossip_network.run_for(delay)

        assert runners(side[0]) == []
        names = advised_names(side[0]._troubles()[KIND])
        assert names == list(lost)
        for name in names:
            assert await side[0].forget(name) == dict.fromkeys(left, True)
        await gossip_network.run_for(15)
        assert not any(map(is_troubled, side))
        (runner,) = runners(side[0])
        assert runner in left
        assert count(caplog, ENDED) == count(caplog, BEGUN)


@pytest.mark.long
async def test_a_small_side_can_forget_members_that_it_has_not_suspected_yet(gossip_network):
    names = [f"m{number:02}" for number in range(18)]  # too many to suspect in a few seconds
    async with with_a_singleton(gossip_network, names) as (first, second, third, *_):
        lose(gossip_network, names[3:])
        await until_troubled(gossip_network, first)
        await gossip_network.run_for(2)
        assert sum(member.state is MemberState.ALIVE for member in first.members()) > 3
        for name in names[3:]:
            await first.forget(name)
        await gossip_network.run_for(1)
        first.update_tags({"load": "high"})  # a new incarnation, but no sign of the other side
        for _ in range(6):
            await gossip_network.run_for(10)
            assert not any(map(is_troubled, (first, second, third)))
            assert driver_of(first).features.jobs.board.hosts.side is not Side.WAITING
            (runner,) = runners(first)
            assert runner in names[:3]


@pytest.mark.long
async def test_a_member_that_was_only_told_of_the_wait_can_end_it(gossip_network):
    async with with_a_singleton(gossip_network, "abcde") as (_, _, _, d, e):
        lose(gossip_network, "abc")
        await gossip_network.run_for(60)
        async with gossip_network.cluster("f", join="e") as f:
            f.add_singleton("job", Probe())
            await until_troubled(gossip_network, f)
            names = advised_names(f.jobs()[0].wait_reason)
            assert names == ["a", "b", "c"]
            for name in names:
                await f.forget(name)
            await gossip_network.run_for(15)
            assert not any(map(is_troubled, (d, e, f)))
            assert runners(f) in (["d"], ["e"], ["f"])


@pytest.mark.long
async def test_a_member_that_responds_cannot_be_forgotten_during_a_wait(gossip_network):
    async with with_a_singleton(gossip_network, "abcde") as (_, _, _, d, _):
        lose(gossip_network, "abc")
        await until_troubled(gossip_network, d)
        for name in "de":
            with pytest.raises(LocalProtocolError, match="is active"):
                await d.forget(name)


@pytest.mark.long
async def test_forgotten_members_that_return_share_one_runner_again(gossip_network):
    async with with_a_singleton(gossip_network, "abc") as (a, b, c):
        with gossip_network.isolate("c"):
            await until_troubled(gossip_network, c)
            for name in "ab":
                await c.forget(name)
            await gossip_network.run_for(15)
        await gossip_network.run_for(60)
        assert len(runners(c)) == 1
        assert runners(a) == runners(b) == runners(c)
        assert c.jobs()[0].offers == ("a", "b", "c")
