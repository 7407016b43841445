"""When a member takes another address of its host name, and which. The test plays the driver."""

import math
from types import SimpleNamespace

import pytest
import trio

from trio_gossip import Address
from trio_gossip._model.failures import Reached
from trio_gossip._runtime.advertised_name import AdvertisedName
from trio_gossip._runtime.seed_names import LOOK_UP_SECONDS

PORT = 7946
FIRST = "192.0.2.1"
SECOND = "192.0.2.2"
THIRD = "192.0.2.3"
IPV6 = "2001:db8::1"


class Stage:
    """The driver of a member that nobody reaches, and that listens on both address families."""

    def __init__(self, nursery):
        self.nursery = nursery
        self.local = SimpleNamespace(name="a", address=None)
        self.peers = []
        self.engine = SimpleNamespace(
            local=self.local, reached=Reached.NO, members=lambda: self.peers
        )
        self.transport = SimpleNamespace(local_address=Address("::", PORT), resolve=self._resolve)
        self.config = SimpleNamespace(advertise=None)
        self.is_declared_failed = False
        self.on_lookup = lambda: None
        self.remarks = []
        self.remark = self.remarks.append
        self._hosts = ()

    @property
    def declared_failed_at(self):
        return trio.current_time() if self.is_declared_failed else -math.inf

    async def _resolve(self, _name):
        self.on_lookup()
        return [Address(host, PORT) for host in self._hosts]

    def advertise(self, address):
        self.config.advertise = address
        self.local.address = address

    async def start(self, host, *, is_resolved=True):
        self.local.address = Address(host, PORT)
        if is_resolved:
            self.config.advertise = self.local.address
        self.nursery.start_soon(AdvertisedName(self, Address("node", PORT)).run)
        await trio.sleep(0.1)  # so that each round of the test ends just after a lookup

    async def run_round(self, *hosts):
        """Let the name resolve to ``hosts`` for one interval, and return the advertised host."""
        self._hosts = hosts
        await trio.sleep(LOOK_UP_SECONDS)
        return self.local.address.host


@pytest.fixture
async def stage(nursery, autojump_clock):
    return Stage(nursery)


async def test_only_consecutive_failures_move_a_member(stage):
    stage.engine.reached = Reached.YES
    await stage.start(FIRST)
    for is_declared_failed in (True, False, True):
        stage.is_declared_failed = is_declared_failed
        assert await stage.run_round(SECOND) == FIRST
    assert await stage.run_round(SECOND) == SECOND
    assert len(stage.remarks) == 1


async def test_a_member_that_recovers_during_the_lookup_keeps_its_address(stage):
    def recover():
        stage.is_declared_failed = False

    stage.engine.reached = Reached.YES
    stage.is_declared_failed = True
    stage.on_lookup = recover
    await stage.start(FIRST)
    for _ in range(2):
        assert await stage.run_round(SECOND) == FIRST
    assert not stage.is_declared_failed


async def test_an_address_without_traffic_is_not_taken_to_work(stage):
    await stage.start(FIRST)
    for _ in range(2):
        await stage.run_round(FIRST)
    assert await stage.run_round(FIRST, SECOND) == SECOND


async def test_a_member_on_loopback_may_move_to_another_loopback_address(stage):
    await stage.start("127.0.0.1")
    assert await stage.run_round("127.0.0.2") == "127.0.0.2"


@pytest.mark.parametrize(
    ("answer", "chosen"), [([SECOND, FIRST], FIRST), ([IPV6, SECOND], SECOND), ([IPV6], IPV6)]
)
async def test_the_detected_address_is_preferred_and_then_its_family(stage, answer, chosen):
    await stage.start(FIRST, is_resolved=False)
    assert await stage.run_round(*answer) == chosen
    assert stage.remarks == []


async def test_a_member_does_not_return_to_an_address_that_a_peer_has_taken(stage):
    await stage.start(FIRST)
    assert await stage.run_round(SECOND) == SECOND
    stage.peers.append(SimpleNamespace(name="b", address=Address(FIRST, PORT)))
    assert await stage.run_round() == SECOND
    stage.peers.clear()
    assert await stage.run_round() == FIRST


@pytest.mark.parametrize(("reached", "fallback"), [(Reached.YES, FIRST), (Reached.NO, SECOND)])
async def test_a_member_returns_to_a_detected_address_only_if_it_worked(stage, reached, fallback):
    stage.engine.reached = reached
    await stage.start(FIRST, is_resolved=False)
    await stage.run_round()
    assert await stage.run_round(SECOND) == SECOND
    stage.engine.reached = Reached.NO
    assert await stage.run_round(THIRD) == THIRD
    assert await stage.run_round(THIRD) == fallback
