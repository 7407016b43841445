"""The rules of ``trouble()``, on a real member whose parts are made to report single facts."""

from contextlib import contextmanager
from operator import attrgetter

import attrs
import pytest
import trio

from tests.runtime.scripted_cluster import ScriptedCluster
from trio_gossip import ConfigError
from trio_gossip._api.diagnostics import SLOW_SCORE, SLOW_SECONDS
from trio_gossip.services._quorum.mismatches import Mismatch
from trio_gossip.testing.kit.disk import MemoryFile

FACTS = {
    "lost_last": "features.history.silent",
    "is_unanswered": "engine.is_unanswered",
    "is_leaving": "engine.is_leaving",
    "score": "engine.health_score",
    "lag": "driver.lag.snapshot",
    "has_lease": "features.readiness.has_lease",
    "lapse": "features.quorum.describe_lapse",
    "silent": "features.quorum.silent_hosts",
    "is_new": "features.quorum.is_new",
    "refusal": "cluster._joiner.finder.finding.advice",
    "name_held": "features.name_hold.advice",
    "jobs_wait": "features.jobs.wait_report.describe",
    "unreached": "engine.statistics",
    "excluded": "engine.exclusion_advice",
    "unsaved": "features.store.trouble",
    "refusing": "cluster._joiner.finder.finding.describe_refusing",
    "silent_seeds": "cluster._joiner.silent_seeds",
    "skipped": "features.expiring.skipped",
    "wrong_clocks": "features.expiring.wrong_clocks",
    "shortage": "features.expiring.describe_shortage",
    "overload": "features.expiring.describe_overload",
    "mismatches": "features.quorum_survey.mismatches",
}
"""The attribute or the method that reports each fact."""

FIELDS = {"lag": "smoothed", "unreached": "reach_trouble"}
"""For a method that returns several facts, the field of its result."""


@pytest.fixture
async def me(nursery):
    """Return a healthy member with a store and the peer ``b``."""
    me = await ScriptedCluster.start(nursery, store=MemoryFile("gossip.db"))
    await me.meet("b")
    return me


@pytest.fixture
async def referee(nursery):
    """Return a healthy member with the peer ``b`` and a lease."""
    me = await ScriptedCluster.start(nursery, quorum=["10.0.0.1"], store=MemoryFile("gossip.db"))
    me.add("b", capabilities=0)
    while me.features.quorum.is_new or not me.cluster.is_ready:
        await trio.sleep(1)
    return me


def pretend(patch, me, fact, value):
    path, _, name = FACTS[fact].rpartition(".")
    part = attrgetter(path)(me)
    real = getattr(part, name)
    if fact in FIELDS:
        value = attrs.evolve(real(), **{FIELDS[fact]: value})
    reported = (lambda *_: value) if callable(real) else value
    patch.setattr(type(part), name, property(lambda _: reported), raising=False)


@contextmanager
def pretending(me, **facts):
    """Provide the member's cluster while some facts hold. The block must not wait."""
    with pytest.MonkeyPatch.context() as patch:
        for fact, value in facts.items():
            pretend(patch, me, fact, value)
        yield me.cluster


def trouble(me, **facts):
    with pretending(me, **facts) as cluster:
        return cluster.trouble()


def kinds(me, **facts):
    with pretending(me, **facts) as cluster:
        return [kind for kind, advice in cluster._troubles().items() if advice]


LAPSED = {"has_lease": False, "lapse": "no lease", "silent": {"b": "does not respond"}}
MISMATCH = {Mismatch.NO_SETTING: ["b"]}

CAUSES = [
    ("no quorum", LAPSED, "no lease; check that each listed host"),
    ("refused", {"refusal": "check the key"}, "check the key"),
    ("refused", {"name_held": "the name is held"}, "the name is held"),
    ("cut off", {"is_unanswered": True}, "no member responds"),
    ("waiting for hosts", {"jobs_wait": "b is silent"}, "b is silent"),
    ("hard to reach", {"unreached": "no dial back"}, "no dial back"),
    ("hard to reach", {"excluded": "declared failed"}, "declared failed"),
    ("not saving", {"unsaved": "the disk is full"}, "the disk is full"),
    ("refusing", {"refusing": "b has another key"}, "b has another key"),
    ("alone", {"silent_seeds": ["seed:1", "seed:2"]}, "responded at seed:1, seed:2;"),
    ("skipping", {"skipped": ["b"]}, "not confirmed by 'b'"),
    ("wrong clock", {"wrong_clocks": ["b", "c"]}, "60 s from that of 2 of its peers, such as b,"),
    ("no room", {"shortage": "the maps are full"}, "the maps are full"),
    ("overloaded", {"overload": "too many writes"}, "too many writes"),
    ("silent host", {"silent": {"c": "does not respond"}}, "holds, but c does not respond; check"),
    ("slow", {"lag": 2.5}, "is 2.5 s late"),
    ("slow", {"score": SLOW_SCORE + 1}, f"(health score {SLOW_SCORE + 1})"),
    ("wrong quorum", {"mismatches": MISMATCH}, "quorum is not set on 'b'"),
]
"""Each kind with a cause and a part of its advice, the most serious kind first."""


async def test_a_healthy_member_has_no_trouble(nursery, me, referee):
    for member in (await ScriptedCluster.start(nursery), me, referee):
        assert member.cluster.trouble() is None


async def test_a_member_without_a_store_has_nothing_to_back_up(nursery):
    me = await ScriptedCluster.start(nursery)
    with pytest.raises(ConfigError, match="without a store"):
        await me.cluster.backup("unused.db")


async def test_each_cause_gives_only_its_own_kind_and_advice(me, referee):
    for kind, cause, advice in CAUSES:
        member = referee if "silent" in cause else me
        assert kinds(member, **cause) == [kind]
        assert advice in trouble(member, **cause)[1]


async def test_the_most_serious_trouble_is_reported(me, referee):
    causes = {}
    for kind, cause, _ in reversed(CAUSES):
        if kind == "silent host":
            continue  # its lease would hide "cut off"
        causes |= cause
        assert trouble(referee if "silent" in cause else me, **causes)[0] == kind


UNANSWERED = {"is_unanswered": True}
CUT_OFF = {
    "no peer responds": ({"b": "announce"}, UNANSWERED),
    "a suspect does not respond": ({"b": "suspect"}, UNANSWERED),
    "a failed peer does not respond": ({"b": "fail"}, UNANSWERED),
    "the last peer's host is silent": ({"b": "fail"}, {"lost_last": "b"}),
    "the only peer is a silent suspect": ({"b": "suspect"}, {"lost_last": "b"}),
}
"""For each case, the last claim about each peer, and the facts."""

NOT_CUT_OFF = {
    "it never had a peer": ({}, UNANSWERED),
    "all peers have left": ({"b": "leave"}, UNANSWERED),
    "the last peer's host responds": ({"b": "fail"}, {"lost_last": None}),
    "the silent peer is forgotten": ({"c": "fail"}, {"lost_last": "b"}),
    "another peer is alive": ({"b": "announce", "c": "fail"}, {"lost_last": "c"}),
}


@pytest.mark.parametrize("case", CUT_OFF | NOT_CUT_OFF)
async def test_a_member_is_cut_off_only_if_it_misses_a_peer_that_should_respond(nursery, case):
    claims, facts = (CUT_OFF | NOT_CUT_OFF)[case]
    me = await ScriptedCluster.start(nursery)
    for name, claim in claims.items():
        getattr(me.add(name), claim)()
    assert kinds(me, **facts) == (["cut off"] if case in CUT_OFF else [])


async def test_a_member_is_not_cut_off_while_it_holds_the_lease(referee):
    assert kinds(referee, is_unanswered=True) == []
    assert kinds(referee, is_unanswered=True, **LAPSED) == ["no quorum", "cut off"]


async def test_a_member_is_slow_above_its_lag_or_from_its_score(me):
    assert kinds(me, lag=SLOW_SECONDS, score=SLOW_SCORE - 1) == []
    assert kinds(me, lag=SLOW_SECONDS * 1.01) == ["slow"]
    assert kinds(me, score=SLOW_SCORE) == ["slow"]


async def test_probes_without_any_response_do_not_make_a_member_slow(me, referee):
    assert kinds(me, score=SLOW_SCORE, is_unanswered=True) == ["cut off"]
    assert kinds(referee, score=SLOW_SCORE, is_unanswered=True) == []
    me.peers["b"].suspect()
    assert kinds(me, score=SLOW_SCORE, lost_last=None) == []
    me.peers["b"].leave()
    assert kinds(me, score=SLOW_SCORE) == []


@pytest.mark.parametrize(
    ("facts", "advice"),
    [
        ({"has_lease": False, "lapse": "no lease yet"}, "no lease yet"),
        (LAPSED | {"refusal": "check the key"}, "no lease; check the key"),
    ],
    ids=["all hosts respond", "the member is refused"],
)
async def test_a_lapse_blames_the_hosts_only_without_a_better_cause(referee, facts, advice):
    assert trouble(referee, **facts) == ("no quorum", advice)


async def test_a_quorum_is_not_judged_at_the_start_or_after_a_leave(me, referee):
    new = LAPSED | {"is_new": True}
    leaving = LAPSED | {"mismatches": MISMATCH, "is_leaving": True}
    for member, facts in ((me, {}), (referee, new), (referee, leaving)):
        with pretending(member, **facts) as cluster:
            assert (cluster.trouble(), cluster._silent_hosts()) == (None, [])
    with pretending(referee, **LAPSED) as cluster:
        assert cluster._silent_hosts() == ["b"]
