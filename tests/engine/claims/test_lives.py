"""A restart gives its two events once, also if a peer relays an entry without its life."""

import pytest

from tests.engine.bench import Bench, alive
from trio_gossip._model.events import MemberFailed, MemberJoined, Reason
from trio_gossip.codec.messages import Dead, Suspect

OLD = 7
NEW = 8
RESTART = [(MemberFailed, OLD), (MemberJoined, NEW)]


@pytest.fixture
def bench():
    """Return a member that knew the life of "a", until "b" relayed incarnation 2 without one."""
    bench = Bench()
    bench.know("b")
    bench.receive("a", alive("a", life=OLD))
    bench.clear()
    bench.receive("b", alive("a", 2))
    assert bench.member("a").life == 0
    return bench


def told(bench):
    return [(type(event), event.member.life) for event in bench.events]


@pytest.mark.parametrize("incarnation", [2, 3])
@pytest.mark.parametrize(("life", "events"), [(OLD, []), (NEW, RESTART)])
def test_the_next_claim_with_a_life_shows_whether_it_was_a_restart(
    bench, incarnation, life, events
):
    bench.receive("a", alive("a", incarnation, life=life))
    assert told(bench) == events


def test_a_restart_is_reported_once_after_several_claims_without_a_life(bench):
    bench.receive("b", alive("a", 3))
    bench.receive("a", alive("a", 4, life=NEW))
    bench.receive("a", alive("a", 5, life=NEW))
    assert told(bench) == RESTART
    assert bench.events[0].reason is Reason.RESTARTED


def test_the_restart_of_a_suspect_is_reported_when_it_refutes(bench):
    bench.receive("b", Suspect(2, "a", "b"))
    bench.clear()
    bench.receive("b", alive("a", 2, life=NEW))
    bench.receive("a", alive("a", 3, life=NEW))
    assert told(bench) == RESTART


def test_a_process_that_has_left_is_not_also_reported_as_restarted(bench):
    bench.receive("a", Dead(2, "a", "a"))
    bench.clear()
    bench.receive("a", alive("a", 3, life=NEW))
    bench.receive("a", alive("a", 4, life=NEW))
    assert told(bench) == [(MemberJoined, NEW)]
