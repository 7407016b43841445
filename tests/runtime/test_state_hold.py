"""When doubts about the state hold back a member's readiness."""

from types import SimpleNamespace

import pytest

from tests.services.state.scripted import ScriptedMember
from trio_gossip._runtime.readiness import Readiness
from trio_gossip._runtime.state.hold import StateHold
from trio_gossip.services._state.catch_up import YOUNG_SECONDS
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus


class Driver:
    """The driver of a member that has one peer, after its first turn."""

    stopped = False

    def __init__(self, *, quorum=(), wire="native", is_isolated=False, is_leaving=False):
        self.member = ScriptedMember("b")
        self.catch_up = self.member.state.catch_up
        self.config = SimpleNamespace(quorum=quorum, wire=wire)
        self.engine = SimpleNamespace(
            call_service=None, is_isolated=is_isolated, is_leaving=is_leaving
        )
        self.readiness = Readiness(self)
        self.hold = StateHold(self, self.member.state, self.readiness)
        self.turn()

    def turn(self):
        self.engine.time = self.member.now
        self.hold.update()

    def submit(self, _method, _service, command):
        self.member.call(command)
        self.turn()


@pytest.mark.parametrize(
    ("how", "is_ready"),
    [
        pytest.param({}, False, id="contact regained"),
        pytest.param({"is_isolated": True}, True, id="contact lost"),
        pytest.param({"quorum": ["host"]}, True, id="the lease decides"),
        pytest.param({"is_leaving": True}, True, id="leaving"),
        pytest.param({"wire": "serf"}, True, id="peers without state"),
    ],
)
async def test_a_change_of_contact_costs_readiness_only_if_there_are_writes_to_fetch(how, is_ready):
    driver = Driver(**how)
    driver.hold.contact_changed()
    assert driver.readiness.is_ready is is_ready


async def test_a_member_is_never_ready_between_reading_its_store_and_fetching_the_state():
    driver = Driver()
    driver.catch_up.on_store_unreadable()
    driver.hold.missed_writes()
    seen = []
    driver.readiness.listeners.append(lambda: seen.append(driver.readiness.is_ready))
    driver.catch_up.on_store_read()
    driver.turn()
    assert set(seen) == {False}


@pytest.mark.parametrize(("seconds", "is_ready"), [(0, False), (YOUNG_SECONDS, True)])
async def test_a_peers_unread_store_holds_a_member_back_only_soon_after_its_start(
    seconds, is_ready
):
    driver = Driver()
    driver.member.world.now += seconds
    driver.turn()
    driver.catch_up.on_status_received("b", PeerStatus(phase=CatchUpPhase.FETCHING, is_unread=True))
    driver.turn()
    assert driver.readiness.is_ready is is_ready
