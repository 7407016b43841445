"""Which members a flush hands the state to, and when it warns. The test plays those members."""

import math
from types import SimpleNamespace

import attrs
import pytest
import trio

from tests.clocks import START
from tests.services.state.scripted import ScriptedMember
from trio_gossip._runtime.drain import Draining
from trio_gossip._runtime.readiness import Hold, Readiness
from trio_gossip._runtime.state.drain import (
    COPIES,
    NEXT_PEER_SECONDS,
    PEERS_MAX,
    RETRY_SECONDS,
    DrainWrites,
    choose_heirs,
)
from trio_gossip.services._state.commands import StateAsk
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus
from trio_gossip.services._state.stored import SharedFile

pytestmark = pytest.mark.usefixtures("autojump_clock")

STAYS = PeerStatus(phase=CatchUpPhase.SETTLED, digest=7)
LEAVES = attrs.evolve(STAYS, is_leaving=True)
LEAVES_WITH_STORE = attrs.evolve(LEAVES, is_stored=True)
SILENT = None


class Leaver:
    """The driver of a member that has written a shared key, and begun to drain.

    Attributes:
        peers: The peers' names, in the order in which a flush tries them.
        statuses: What each peer responds to a request for its status.
        asked: The target and the time of each such request.
        heirs: The peers that have been handed the state.
        hand_over: Called with such a peer. It returns whether the handover has succeeded.
    """

    stopped = False
    config = SimpleNamespace(name="me")

    def __init__(self, *statuses):
        self.member = member = ScriptedMember(*map(str, range(len(statuses))))
        members = member.members()
        self.peers = choose_heirs(members, "me")
        self.statuses = dict(zip(self.peers, statuses, strict=True))
        self.asked = []
        self.heirs = []
        self.hand_over = lambda _: True
        self.active = {each.name: each for each in members}
        self.engine = SimpleNamespace(
            time=member.now,
            active=member.active,
            is_isolated=False,
            is_leaving=False,
            call_service=None,
            member=self.active.get,
            members=lambda: list(self.active.values()),
        )
        self.bump = member.bump
        self.readiness = Readiness(self)
        self.draining = Draining(self)
        self.writes = DrainWrites(self, member.state, self.readiness, self.draining)
        member.write("key")
        self.readiness.set_leaving(True)

    async def command(self, _method, _service, command):
        name = command.member
        self.draining.wake()
        if isinstance(command, StateAsk):
            self.asked.append((name, trio.current_time()))
            await trio.sleep(math.inf if self.statuses[name] is SILENT else 0)
            return self.statuses[name]
        has_succeeded = self.hand_over(name)
        if has_succeeded:
            self.heirs.append(name)
        return has_succeeded


def warnings(caplog):
    return [each.getMessage() for each in caplog.records if each.name == "trio_gossip.drain"]


@pytest.mark.parametrize("status", [STAYS, LEAVES_WITH_STORE])
async def test_the_keys_are_safe_with_an_heir_that_stays_or_has_a_store(status, caplog):
    leaver = Leaver(status)
    await leaver.writes.flush()
    assert leaver.heirs == leaver.peers
    assert leaver.writes.count() == 0
    assert not warnings(caplog)


@pytest.mark.parametrize(
    ("status", "text"), [(LEAVES, "about to be lost"), (SILENT, "may be lost")]
)
async def test_the_loss_is_certain_unless_an_active_peer_has_not_responded(status, text, caplog):
    await Leaver(status).writes.flush()
    (warning,) = warnings(caplog)
    assert text in warning


@pytest.mark.parametrize("has_succeeded", [True, False])
async def test_a_peer_that_is_gone_after_the_handover_keeps_nothing(has_succeeded, caplog):
    leaver = Leaver(STAYS)

    def leave(name):
        del leaver.active[name]
        return has_succeeded

    leaver.hand_over = leave
    await leaver.writes.flush()
    (warning,) = warnings(caplog)
    assert "about to be lost" in warning
    assert leaver.writes.count() == 1


async def test_a_member_with_a_store_of_its_own_does_not_warn(caplog, monkeypatch):
    monkeypatch.setattr(SharedFile, "is_working", lambda _: True)
    leaver = Leaver(LEAVES)
    await leaver.writes.flush()
    assert not warnings(caplog)


async def test_each_drain_warns_once(caplog):
    leaver = Leaver(LEAVES)
    await leaver.writes.flush()
    leaver.readiness.set(Hold.STATE, "this member is behind")
    await leaver.writes.flush()
    assert len(warnings(caplog)) == 1
    leaver.readiness.set_leaving(False)
    leaver.readiness.set_leaving(True)
    await leaver.writes.flush()
    assert len(warnings(caplog)) == 2


async def test_a_leaving_heirs_store_does_not_end_the_search_for_a_member_that_stays():
    leaver = Leaver(*[LEAVES_WITH_STORE] * (COPIES + 1), STAYS)
    await leaver.writes.flush()
    assert leaver.peers[-1] in leaver.heirs


async def test_only_the_first_few_members_get_a_copy_if_they_stay():
    leaver = Leaver(*[STAYS] * 10)
    await leaver.writes.flush()
    assert set(leaver.heirs) == set(leaver.peers[: COPIES + 1])


async def test_a_member_does_not_try_all_of_a_large_cluster_that_is_stopping():
    leaver = Leaver(*[LEAVES] * (PEERS_MAX + 1))
    await leaver.writes.flush()
    assert len(leaver.heirs) == PEERS_MAX


async def test_after_the_first_few_silent_members_further_ones_are_tried_one_by_one():
    leaver = Leaver(*[SILENT] * (COPIES + 3))
    await leaver.writes.flush()
    rounds = [(asked_at - START) / NEXT_PEER_SECONDS for _, asked_at in leaver.asked]
    assert rounds == [0] * (COPIES + 1) + [1, 2]


@pytest.mark.parametrize("makes_progress", [True, False])
async def test_an_interrupted_handover_is_repeated_for_as_long_as_it_makes_progress(makes_progress):
    leaver = Leaver(STAYS)
    results = [False] * (len(RETRY_SECONDS) + 1) + [True]

    def hand_over(_):
        leaver.member.plane.responses += makes_progress
        return results.pop(0)

    leaver.hand_over = hand_over
    await leaver.writes.flush()
    assert bool(leaver.heirs) is makes_progress


async def test_a_peer_that_began_to_drain_during_the_handover_does_not_count_as_staying(caplog):
    leaver = Leaver(STAYS)

    def begin_drain(name):
        leaver.statuses[name] = LEAVES
        return True

    leaver.hand_over = begin_drain
    await leaver.writes.flush()
    assert len(warnings(caplog)) == 1


async def test_a_peer_with_an_unknown_status_is_not_asked_again(caplog):
    leaver = Leaver(PeerStatus())
    await leaver.writes.flush()
    assert len(leaver.asked) == len(leaver.heirs) == 1
    assert not warnings(caplog)
