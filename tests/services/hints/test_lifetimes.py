"""For how long a home remembers an offer or a want."""

import pytest

from tests.services.hints.homes import Homes
from trio_gossip.services._hints import service
from trio_gossip.services._hints.service import RENEW_SECONDS
from trio_gossip.services._hints.wire import OFFER, WANT


@pytest.mark.parametrize(("delay", "is_kept"), [(0.9, True), (1.1, False)])
@pytest.mark.parametrize(
    ("role", "round_seconds", "needed_for"),
    [(OFFER, 5.0, 5.0), (WANT, 5.0, RENEW_SECONDS), (WANT, 20.0, 20.0)],
)
def test_a_hint_lasts_until_a_slightly_late_round_or_renewal(
    monkeypatch, role, round_seconds, needed_for, delay, is_kept
):
    monkeypatch.setattr(service, "round_seconds", lambda _: round_seconds)
    homes = Homes(4)
    homes.hint("m2", role, "news")
    homes.now += needed_for + delay
    homes.hint("m3", WANT if role == OFFER else OFFER, "news")
    assert any(homes.hurried.values()) == is_kept
