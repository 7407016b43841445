"""The rules of ``trouble()``, on a stand-in for the parts of a member that it reads."""

from types import SimpleNamespace

import pytest
import trio

from trio_gossip import ConfigError, MemberState
from trio_gossip._api.diagnostics import SLOW_SCORE, SLOW_SECONDS, DiagnosticsMixin
from trio_gossip.services._quorum.mismatches import Mismatch

HEALTHY = {
    "peers": {"b": "alive"},
    "gone": {},
    "lost_last": None,
    "is_unanswered": False,
    "is_leaving": False,
    "score": 0,
    "lag": 0.0,
    "quorum": None,
    "refusal": "",
    "name_held": "",
    "jobs_wait": "",
    "unreached": "",
    "excluded": "",
    "store": None,
    "refusing": None,
    "silent_seeds": [],
    "skipped": [],
    "wrong_clocks": [],
    "shortage": "",
    "overload": "",
    "mismatches": {},
}


def members_of(states):
    return [SimpleNamespace(name=name, state=MemberState(state)) for name, state in states.items()]


def quorum(*, lapse="", silent=(), is_new=False):
    return SimpleNamespace(
        is_new=is_new,
        describe_lapse=lambda: lapse,
        silent_hosts=lambda: dict.fromkeys(silent, "does not respond"),
        describe_silent_hosts=lambda: ", ".join(f"{host} does not respond" for host in silent),
    )


def store(trouble):
    return SimpleNamespace(describe_trouble=lambda: trouble)


def member_with(**changes):
    """Return the diagnostics of the member "a", which is healthy apart from ``changes``."""
    assert changes.keys() <= HEALTHY.keys()
    facts = SimpleNamespace(**HEALTHY | changes)
    gone = [SimpleNamespace(member=member) for member in members_of(facts.gone)]
    has_lease = facts.quorum is None or not facts.quorum.describe_lapse()
    driver = SimpleNamespace(
        config=SimpleNamespace(name="a", wire="native", state_clock_skew=60.0),
        check_running=trio.lowlevel.checkpoint,
        own_thread=SimpleNamespace(check=lambda: None),
        rpc_server=SimpleNamespace(add=lambda *_: None),
        engine=SimpleNamespace(
            members=lambda: members_of({"a": "alive"} | facts.peers),
            is_unanswered=facts.is_unanswered,
            is_leaving=facts.is_leaving,
            health_score=facts.score,
            statistics=lambda: SimpleNamespace(reach_trouble=facts.unreached),
            exclusion_advice=facts.excluded,
        ),
        history=SimpleNamespace(gone=lambda _: gone, silent=facts.lost_last),
        lag=SimpleNamespace(snapshot=lambda: SimpleNamespace(smoothed=facts.lag)),
        quorum=facts.quorum,
        quorum_survey=SimpleNamespace(mismatches=facts.mismatches),
        readiness=SimpleNamespace(has_lease=lambda: has_lease),
        name_hold=SimpleNamespace(advice=facts.name_held),
        store=facts.store,
        jobs=SimpleNamespace(wait_report=SimpleNamespace(describe=lambda: facts.jobs_wait)),
        expiring=SimpleNamespace(
            skipped=lambda: facts.skipped,
            wrong_clocks=lambda: facts.wrong_clocks,
            describe_shortage=lambda: facts.shortage,
            describe_overload=lambda: facts.overload,
        ),
    )
    driver.features = driver
    finding = SimpleNamespace(advice=facts.refusal, describe_refusing=lambda _: facts.refusing)
    joiner = SimpleNamespace(
        finder=SimpleNamespace(finding=finding), silent_seeds=lambda: facts.silent_seeds
    )
    return DiagnosticsMixin(driver, joiner)


def kinds(**changes):
    return [kind for kind, advice in member_with(**changes)._troubles().items() if advice]


LAPSED = quorum(lapse="no lease", silent=["b"])
MISMATCH = {Mismatch.NO_SETTING: ["b"]}

CAUSES = [
    ("no quorum", {"quorum": LAPSED}, "no lease; check that each listed host"),
    ("refused", {"refusal": "check the key"}, "check the key"),
    ("refused", {"name_held": "the name is held"}, "the name is held"),
    ("cut off", {"is_unanswered": True}, "no member responds"),
    ("waiting for hosts", {"jobs_wait": "b is silent"}, "b is silent"),
    ("hard to reach", {"unreached": "no dial back"}, "no dial back"),
    ("hard to reach", {"excluded": "declared failed"}, "declared failed"),
    ("not saving", {"store": store("the disk is full")}, "the disk is full"),
    ("refusing", {"refusing": "b has another key"}, "b has another key"),
    ("alone", {"silent_seeds": ["seed:1", "seed:2"]}, "responded at seed:1, seed:2;"),
    ("skipping", {"skipped": ["b"]}, "not confirmed by 'b'"),
    ("wrong clock", {"wrong_clocks": ["b", "c"]}, "60 s from that of 2 of its peers, such as b,"),
    ("no room", {"shortage": "the maps are full"}, "the maps are full"),
    ("overloaded", {"overload": "too many writes"}, "too many writes"),
    ("silent host", {"quorum": quorum(silent=["c"])}, "holds, but c does not respond; check"),
    ("slow", {"lag": 2.5}, "is 2.5 s late"),
    ("slow", {"score": SLOW_SCORE + 1}, f"(health score {SLOW_SCORE + 1})"),
    ("wrong quorum", {"mismatches": MISMATCH}, "quorum is not set on 'b'"),
]
"""Each kind with a cause and a part of its advice, the most serious kind first."""


async def test_a_healthy_member_has_no_trouble():
    assert member_with().trouble() is None
    assert member_with(quorum=quorum(), store=store(None)).trouble() is None


async def test_a_member_without_a_store_has_nothing_to_back_up():
    with pytest.raises(ConfigError, match="without a store"):
        await member_with().backup("unused.db")


async def test_each_cause_gives_only_its_own_kind_and_advice():
    for kind, cause, advice in CAUSES:
        assert kinds(**cause) == [kind]
        assert advice in member_with(**cause).trouble()[1]


async def test_the_most_serious_trouble_is_reported():
    causes = {}
    for kind, cause, _ in reversed(CAUSES):
        if kind == "silent host":
            continue  # its lease would hide "cut off"
        causes |= cause
        assert member_with(**causes).trouble()[0] == kind


CUT_OFF = {
    "no peer responds": {"is_unanswered": True},
    "a suspect does not respond": {"peers": {"b": "suspect"}, "is_unanswered": True},
    "a failed peer does not respond": {"peers": {}, "gone": {"b": "failed"}, "is_unanswered": True},
    "the last peer's host is silent": {"peers": {}, "gone": {"b": "failed"}, "lost_last": "b"},
    "the only peer is a silent suspect": {"peers": {"b": "suspect"}, "lost_last": "b"},
}
NOT_CUT_OFF = {
    "it never had a peer": {"peers": {}, "is_unanswered": True},
    "all peers have left": {"peers": {}, "gone": {"b": "left"}, "is_unanswered": True},
    "the last peer's host responds": {"peers": {}, "gone": {"b": "failed"}},
    "the silent peer is forgotten": {"peers": {}, "gone": {"c": "failed"}, "lost_last": "b"},
    "another peer is alive": {"gone": {"c": "failed"}, "lost_last": "c"},
    "it holds the lease": {"is_unanswered": True, "quorum": quorum()},
}


async def test_a_member_is_cut_off_only_if_it_misses_a_peer_that_should_respond():
    cases = CUT_OFF | NOT_CUT_OFF
    assert [case for case, facts in cases.items() if kinds(**facts)] == list(CUT_OFF)
    assert kinds(is_unanswered=True, quorum=LAPSED) == ["no quorum", "cut off"]


async def test_a_member_is_slow_above_its_lag_or_from_its_score():
    assert kinds(lag=SLOW_SECONDS, score=SLOW_SCORE - 1) == []
    assert kinds(lag=SLOW_SECONDS * 1.01) == ["slow"]
    assert kinds(score=SLOW_SCORE) == ["slow"]


async def test_probes_without_any_response_do_not_make_a_member_slow():
    assert kinds(score=SLOW_SCORE, peers={}) == []
    assert kinds(score=SLOW_SCORE, peers={"b": "suspect"}) == []
    assert kinds(score=SLOW_SCORE, is_unanswered=True) == ["cut off"]
    assert kinds(score=SLOW_SCORE, is_unanswered=True, quorum=quorum()) == []


@pytest.mark.parametrize(
    ("facts", "advice"),
    [
        ({"quorum": quorum(lapse="no lease yet")}, "no lease yet"),
        ({"quorum": LAPSED, "refusal": "check the key"}, "no lease; check the key"),
    ],
    ids=["all hosts respond", "the member is refused"],
)
async def test_a_lapse_blames_the_hosts_only_without_a_better_cause(facts, advice):
    assert member_with(**facts).trouble() == ("no quorum", advice)


async def test_a_quorum_is_not_judged_at_the_start_or_after_a_leave():
    new = {"quorum": quorum(lapse="no lease", silent=["b"], is_new=True)}
    leaving = {"quorum": LAPSED, "mismatches": MISMATCH, "is_leaving": True}
    for facts in ({}, new, leaving):
        member = member_with(**facts)
        assert member.trouble() is None
        assert member._silent_hosts() == []
    assert member_with(quorum=LAPSED)._silent_hosts() == ["b"]
