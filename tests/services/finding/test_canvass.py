"""Whom a member asks whether they are established, and which answers are enough."""

from types import SimpleNamespace

import pytest

from trio_gossip.services._finding.canvass import PEERS_ASKED, Answer, Canvass

MEMBERS = [SimpleNamespace(name=f"started-{life}", life=life) for life in range(PEERS_ASKED + 3)]


@pytest.mark.parametrize("place", range(PEERS_ASKED + 1))
def test_a_start_asks_only_older_peers(place):
    assert Canvass.for_start(MEMBERS[place], reversed(MEMBERS)).first == MEMBERS[:place]


def test_readiness_asks_the_oldest_peers_even_if_they_are_younger():
    assert Canvass.for_readiness(MEMBERS[0], MEMBERS).first == MEMBERS[1 : PEERS_ASKED + 1]


@pytest.mark.parametrize(
    ("answer", "ends_start", "supports_readiness"),
    [
        (Answer.ESTABLISHED, True, True),
        (Answer.LEAVING, True, False),
        (Answer.NOT_ESTABLISHED, False, False),
        (Answer.ABSTAINS, False, False),
    ],
)
def test_a_peer_that_leaves_settles_only_a_start(answer, ends_start, supports_readiness):
    start = Canvass.for_start(MEMBERS[-1], MEMBERS)
    readiness = Canvass.for_readiness(MEMBERS[-1], MEMBERS)
    start.record(answer)
    readiness.record(answer)
    assert (start.is_settled, readiness.is_settled) == (ends_start, supports_readiness)


def test_only_a_peer_that_abstains_is_replaced_and_each_peer_is_asked_once():
    canvass = Canvass.for_readiness(MEMBERS[-1], MEMBERS)
    assert canvass.record(Answer.NOT_ESTABLISHED) is None
    replacements = [canvass.record(Answer.ABSTAINS) for _ in range(3)]
    assert replacements == [*MEMBERS[PEERS_ASKED:-1], None]
