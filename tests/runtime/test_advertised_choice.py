"""When a member takes another address of its host name, and which. The test plays the driver."""

import math
from types import SimpleNamespace
from unittest.mock import Mock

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
ROUTED = "10.0.0.1"
BRIDGE = "172.17.0.1"
OWN_IPV6 = "2001:db8::2"


class Stage:
    """The driver of a member that nobody reaches, and that listens on both address families."""

    def __init__(self, nursery):
        self.nursery = nursery
        self.local = SimpleNamespace(name="a", address=None)
        self.peers = []
        self.engine = SimpleNamespace(
            local=self.local, reached=Reached.NO, members=lambda: self.peers
        )
        self.own_hosts = {ROUTED, BRIDGE, OWN_IPV6}
        self.transport = SimpleNamespace(
            local_address=Address("::", PORT),
            resolve=self._resolve,
            address_for=lambda peers, keep: Address(ROUTED, PORT),
            locator=SimpleNamespace(is_own=lambda host: host in self.own_hosts),
        )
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


@pytest.mark.parametrize(
    ("first", "answer", "chosen"),
    [
        pytest.param(FIRST, [FIRST, ROUTED], ROUTED, id="a predecessor's record stays"),
        pytest.param(FIRST, [FIRST, BRIDGE], BRIDGE, id="beside an address without the route"),
        pytest.param(BRIDGE, [BRIDGE, ROUTED], ROUTED, id="the route to the peers wins"),
        pytest.param(ROUTED, [BRIDGE, ROUTED], ROUTED, id="and is kept"),
        pytest.param(ROUTED, [FIRST, OWN_IPV6], OWN_IPV6, id="another own address will do"),
        pytest.param(ROUTED, [FIRST], ROUTED, id="a foreign one will not"),
        pytest.param(FIRST, [FIRST, SECOND], FIRST, id="NAT: no rotation"),
        pytest.param(FIRST, [FIRST, OWN_IPV6], FIRST, id="NAT: a firewall on a dual stack"),
        pytest.param(FIRST, [SECOND], SECOND, id="NAT: dynamic DNS"),
        pytest.param(FIRST, [OWN_IPV6, SECOND], SECOND, id="NAT: dynamic DNS on a dual stack"),
    ],
)
async def test_a_member_settles_on_the_best_address_of_its_name(stage, first, answer, chosen):
    await stage.start(first)
    assert await stage.run_round(*answer) == chosen
    assert await stage.run_round(*reversed(answer)) == chosen


@pytest.mark.parametrize(
    ("first", "was_failed", "answer", "chosen"),
    [
        pytest.param(BRIDGE, False, [BRIDGE, ROUTED], BRIDGE, id="a firewall"),
        pytest.param(BRIDGE, True, [BRIDGE, ROUTED], ROUTED, id="it has never worked"),
        pytest.param(BRIDGE, False, [ROUTED], ROUTED, id="the name has dropped it"),
        pytest.param(FIRST, False, [FIRST, ROUTED], ROUTED, id="it is foreign"),
    ],
)
async def test_a_member_keeps_a_listed_own_address_that_has_worked(
    stage, first, was_failed, answer, chosen
):
    stage.engine.reached = Reached.YES
    stage.is_declared_failed = was_failed
    await stage.start(first)
    await stage.run_round(first)
    await stage.run_round(first)
    stage.engine.reached = Reached.NO
    assert await stage.run_round(*answer) == chosen


@pytest.mark.parametrize(
    ("verdicts", "chosen"),
    [
        ([Reached.STREAMS, Reached.STREAMS], BRIDGE),
        ([Reached.YES, Reached.UNKNOWN, Reached.YES], ROUTED),
    ],
)
async def test_only_lasting_traffic_shows_that_an_address_works(stage, verdicts, chosen):
    await stage.start(BRIDGE)
    for verdict in verdicts:
        stage.engine.reached = verdict
        await stage.run_round(BRIDGE)
    stage.engine.reached = Reached.NO
    assert await stage.run_round(BRIDGE, ROUTED) == chosen


async def test_traffic_to_the_previous_address_does_not_count_for_the_next(stage):
    stage.engine.reached = Reached.YES
    await stage.start(ROUTED, is_resolved=False)
    assert await stage.run_round(BRIDGE) == BRIDGE
    await stage.run_round(BRIDGE)
    stage.engine.reached = Reached.NO
    assert await stage.run_round(BRIDGE, ROUTED) == ROUTED


@pytest.mark.parametrize("has_locator", [True, False])
async def test_a_member_whose_name_leads_elsewhere_stays_and_names_the_remedy(stage, has_locator):
    if not has_locator:
        stage.transport.locator = None
    await stage.start(ROUTED)
    assert await stage.run_round(FIRST) == ROUTED
    (remark,) = stage.remarks
    assert f"{FIRST}:{PORT}; stop this process if it has been replaced" in remark.text


async def test_a_host_that_has_lost_its_address_does_not_count_as_behind_nat(stage):
    await stage.start(BRIDGE)
    stage.own_hosts.remove(BRIDGE)
    for _ in range(2):
        assert await stage.run_round(FIRST) == BRIDGE


async def test_a_member_behind_nat_follows_a_name_that_resolved_late(stage):
    await stage.start(ROUTED, is_resolved=False)
    assert await stage.run_round(FIRST) == FIRST
    (remark,) = stage.remarks
    assert "both can run the same job" in remark.text
    assert await stage.run_round(SECOND) == SECOND


async def test_a_name_that_resolves_late_to_this_host_gives_no_warning(stage):
    await stage.start(BRIDGE, is_resolved=False)
    assert await stage.run_round(ROUTED) == ROUTED
    assert stage.remarks == []


async def test_a_member_whose_transport_knows_no_address_trusts_the_name(stage):
    stage.transport.locator = None
    stage.transport.address_for = Mock(side_effect=OSError("no suitable address"))
    await stage.start(FIRST)
    assert await stage.run_round(SECOND) == SECOND


async def test_only_a_move_to_a_foreign_address_warns_of_two_runners(stage):
    await stage.start(FIRST)
    await stage.run_round(SECOND)
    await stage.run_round(ROUTED)
    to_foreign, to_own = stage.remarks
    assert "both can run the same job" in to_foreign.text
    assert to_own.text.endswith(f"so it now advertises {ROUTED}:{PORT}")
    assert await stage.run_round(THIRD) == ROUTED
