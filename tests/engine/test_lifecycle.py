"""The local member's own entry: starting, moving, and returning before a leave has begun."""

import random

import pytest

from tests.engine.bench import address_of, settled
from tests.engine.service_bench import ServiceBench
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import ConfigError, LocalProtocolError
from trio_gossip.codec._services import EXPIRING_IN_USE, FEATURES_SHIFT
from trio_gossip.codec.messages import Alive, Dead, Leave
from trio_gossip.engine import Engine


def test_a_packet_limit_that_holds_the_alive_message_but_no_ping_is_rejected():
    """A ping has two names, and an alive message only one."""
    with pytest.raises(ConfigError, match="packets of 270 bytes cannot hold a ping"):
        Engine(Config.lan(name="n" * 128), address_of("a"), rng=random.Random(1), packet_limit=270)


def test_a_move_to_the_same_address_announces_nothing():
    bench = settled("a")
    before = bench.engine.local
    assert bench.do("move", address_of("me")) == []
    assert bench.engine.local == before


def test_a_member_that_has_left_does_not_announce_a_move():
    bench = settled("a")
    bench.do("leave", token=1)
    before = bench.engine.local
    assert bench.do("move", address_of("elsewhere")) == []
    assert bench.engine.local == before


@pytest.mark.long
def test_coming_back_cancels_a_leave_that_waits_for_a_service():
    bench = ServiceBench()
    bench.answer("a")
    bench.echo.farewell = lambda: 1.0
    before = bench.engine.local
    bench.do("leave", token=1)
    assert 1 not in bench.results
    bench.do("come_back")
    assert (bench.results[1].result, bench.results[1].error) == (0, None)
    bench.wait(2.0)
    assert bench.engine.local == before
    assert not bench.messages(Dead | Leave)


def test_a_member_cannot_declare_itself_failed_and_then_declares_nobody():
    bench = settled("a")
    with pytest.raises(LocalProtocolError, match="cannot declare itself failed"):
        bench.do("declare_failed", ["a", "me"])
    assert bench.member("a").is_active


def test_a_capability_that_is_added_after_a_leave_does_not_bring_the_member_back():
    bench = settled("a")
    bench.do("leave", token=1)
    incarnation = bench.engine.local.incarnation
    bench.do("add_capability", EXPIRING_IN_USE)
    bench.wait(1)
    assert bench.engine.local.features & (EXPIRING_IN_USE >> FEATURES_SHIFT)
    assert bench.engine.local.incarnation == incarnation
    assert not bench.messages(Alive)
