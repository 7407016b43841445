"""Filling a member's state, and watching what keeps it unready."""

from trio_gossip._runtime.readiness import Hold
from trio_gossip.services._state.status import PeerStatus, encode_status
from trio_gossip.services.base import RequestRefusedError


def counter(member, name):
    return member.statistics().engine.counters.get(name, 0)


def watch_holds(member):
    """Return a list that gets an entry whenever the member starts to wait for the state."""
    readiness, holds = member._driver.readiness, []
    readiness.listeners.append(lambda: Hold.STATE in readiness and holds.append(readiness.cause))
    return holds


def fill(member, count, size=900):
    for number in range(count):
        member.shared.set(f"{member.local.name}/{number}", bytes(size))


def as_older_build(member, monkeypatch):
    """Make a member report only its empty scopes, and refuse status requests."""
    state = member._driver.state
    answer = state.answer_untrusted

    def refuse_status(payload, source):
        if payload[:3] == b"\x83\x01\x03":
            raise RequestRefusedError("malformed state request: shape")
        return answer(payload, source)

    monkeypatch.setattr(state, "answer_untrusted", refuse_status)
    monkeypatch.setattr(
        state, "state", lambda: encode_status(PeerStatus(state.catch_up.status().empty))
    )
