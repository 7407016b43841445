"""Members that write expiring keys faster than their links carry them."""

import pytest

from tests.runtime.expiring.overload_histories import play
from trio_gossip.services._expiring.backlog import Backlog, Lag
from trio_gossip.services._expiring.channels import Sender

pytestmark = pytest.mark.long

WARNING = "writes expiring keys faster than they reach 'peer0'"


@pytest.mark.history(8)
def test_histories_with_an_overload_keep_the_promises(gossip_seed, caplog):
    history = play(gossip_seed)
    assert not history.broken, "\n".join(history.story)
    assert WARNING in caplog.text


def test_one_bulk_load_is_no_trouble(caplog):
    history = play(0, "bulk_load")
    assert not history.broken, "\n".join(history.story)
    assert WARNING not in caplog.text


def blame_each_backlog(lag, _size):
    lag.is_overload = True


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "method", "fault", "scene", "promise"),
    [
        (Sender, "has_room", lambda _: True, "flushes", "stuck"),
        (Backlog, "cleared_mark", lambda _, latest_mark: latest_mark, "bulk_load", "lost"),
        (Lag, "record_sent", lambda *_: None, "flushes", "silent"),
        (Lag, "record_sent", blame_each_backlog, "bulk_load", "alarm"),
    ],
)
def test_histories_with_an_overload_find_a_planted_fault(
    monkeypatch, owner, method, fault, scene, promise
):
    monkeypatch.setattr(owner, method, fault)
    assert promise in play(0, scene).broken
