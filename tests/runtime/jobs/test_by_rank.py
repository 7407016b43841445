"""The owners of keys, and jobs on a wire protocol that has nothing but their rank."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from tests.runtime.jobs.counting import counted
from tests.runtime.jobs.probes import MOMENT, Probe
from tests.services.jobs.boards import Boards
from trio_gossip import LocalProtocolError
from trio_gossip._runtime.jobs.ownership import Ownership
from trio_gossip._runtime.jobs.ranking import Ranking
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.scores import numbers, score


@pytest.mark.parametrize("count", [1, 3])
def test_the_owners_have_the_highest_scores_even_if_their_top_bytes_are_equal(count):
    members = {name: numbers(name) for name in sorted(map(str, range(100)))}
    ranking = Ranking(tuple(members))
    for key in "abcdefghijklmnopqrstuvwxyz":
        ranked = sorted(members, key=lambda name, key=key: -score(numbers(key), members[name]))
        assert ranking.owners(key, count) == ranked[:count]


def test_a_key_has_no_owner_without_members():
    assert Ranking(()).owners("job", 1) == []


@pytest.mark.parametrize("is_isolated", [False, True])
async def test_an_isolated_owner_has_no_majority_although_it_sees_all_as_alive(is_isolated):
    members = Boards(*"abc").members
    (owner,) = Ranking(tuple(members)).owners("job", 1)
    engine = SimpleNamespace(
        version=1, members=members.values, local=members[owner], is_isolated=is_isolated
    )
    with Ownership(Mock(engine=engine)).until_owner_changes(JobSpec("job", majority_of=3)) as ours:
        assert ours != is_isolated


@pytest.mark.long
async def test_only_the_owner_runs_a_job(gossip_network):
    async with gossip_network.clusters(*"ab", wire="memberlist") as members:
        works = {member.local.name: Probe() for member in members}
        for member in members:
            member.add_singleton("job", works[member.local.name])
        await trio.sleep(MOMENT)
        (owner,) = members[0].owners("job")
    assert [name for name, work in works.items() if work.tokens] == [owner.name]


@pytest.mark.long
async def test_a_returning_owner_does_not_report_the_periods_that_others_may_have_run(
    gossip_network,
):
    async with gossip_network.clusters("a", wire="memberlist") as (a,):
        a.add_every("job", 0.1, work := Probe(0), tag="role=worker")
        for role in ("worker", "idle", "worker"):
            a.update_tags({"role": role})
            await trio.sleep(0.35)
        assert len(work.tokens) >= 6
        assert counted("job_missed", a) == 0


@pytest.mark.long
async def test_a_refused_second_call_costs_the_first_no_period(gossip_network):
    async with gossip_network.clusters("a", wire="memberlist") as (a,):
        a.add_every("job", 0.5, work := Probe(0))
        await work.begun.wait()
        await trio.sleep(MOMENT)
        with pytest.raises(LocalProtocolError, match="already has a call"):
            await a.run_every("job", 0.5, work)
        await trio.sleep(0.25)
    assert len(work.tokens) == 2
