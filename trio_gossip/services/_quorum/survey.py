"""The service that finds the peers whose setting ``quorum`` differs from this member's.

Every member responds, but only one with the setting asks. The settings of a process never change,
so each is asked until it has responded once. The result is only reported: no lease depends on it.

A peer whose responses are lost is never reported. A peer that restarts with the same name and a
fixed ``incarnation`` looks like the same process, so a change of its setting is missed.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.codec._services import QUORUM_CAPABILITY, QUORUM_SERVICE, supports
from trio_gossip.engine._service import RequestRefusedError, Service
from trio_gossip.services._quorum import wire
from trio_gossip.services._quorum.lease import LEASE_SHARE, shortest_silence
from trio_gossip.services._quorum.mismatches import (
    Mismatch,
    compare,
    describe_mismatches,
    has_several_hosts,
    loopback_entries,
)

if TYPE_CHECKING:
    from trio_gossip._model.config.settings import Config
    from trio_gossip.engine._service import Host

SURVEY_SECONDS: Final = 1.0
"""Seconds between two requests for a peer's setting ``quorum``, until it has responded."""

SURVEYED_MAX: Final = 32
"""Maximum number of peers that are asked for their setting ``quorum`` at once. The others wait for
their turn (``quorum_survey_deferred``).
"""


@attrs.define
class _Process:
    """One life of a peer. Its ``settings`` are None until it has responded."""

    life: int
    asked_at: float = -math.inf
    settings: wire.Settings | None = None


class Survey(Service):
    """The comparison of this member's list and lease with those of its peers."""

    code = QUORUM_SERVICE
    capability = QUORUM_CAPABILITY

    _host: Host  # set by `attach`

    def __init__(self, config: Config) -> None:
        self._has_setting = bool(config.quorum)
        lease_seconds = LEASE_SHARE * shortest_silence(config)
        self._settings = wire.Settings(wire.digest_of(config.quorum), lease_seconds)
        self._loopback_entries = loopback_entries(config.quorum)
        self._processes: dict[str, _Process] = {}
        """The latest process of each peer that can respond, until the peer is reaped."""
        self._is_started = False
        self._logged: set[tuple[Mismatch, str]] = set()
        self.mismatches: dict[Mismatch, list[str]] = {}
        """The active peers that have each kind of mistake; for ``LOOPBACK``, the entries."""

    def attach(self, host: Host) -> None:
        self._host = host

    def counted(self, name: str, is_active: bool) -> None:
        """Start the timer with the first peer, if this member has a setting to compare."""
        del is_active
        is_first_peer = not self._is_started and name != self._host.name
        if self._has_setting and is_first_peer:
            self._is_started = True
            self._host.set_deadline(self._host.now + SURVEY_SECONDS)

    def forget(self, name: str) -> None:
        self._processes.pop(name, None)

    def handle_timeout(self) -> None:
        """Ask the processes that have not responded, and judge those that have."""
        active = self._sync_processes()
        self._ask(active)
        found = self._find_mismatches(active)
        if found == self.mismatches:  # while responses still arrive, each would cause a line
            self._log()
        self.mismatches = found
        self._host.set_deadline(self._host.now + SURVEY_SECONDS)

    def _sync_processes(self) -> dict[str, _Process]:
        """Record new processes, and return those of the active peers that can respond."""
        active: dict[str, _Process] = {}
        for member in self._host.members():
            if member.name == self._host.name or not supports(member, QUORUM_CAPABILITY):
                continue
            known = self._processes.get(member.name)
            if known is None or known.life != member.life:
                self._processes[member.name] = _Process(member.life)
            active[member.name] = self._processes[member.name]
        return active

    def _ask(self, active: dict[str, _Process]) -> None:
        due = [name for name, process in active.items() if process.settings is None]
        # Peers that never respond must not take the turns of the others.
        due.sort(key=lambda name: active[name].asked_at)
        if len(due) > SURVEYED_MAX:
            self._host.bump("quorum_survey_deferred")
        for name in due[:SURVEYED_MAX]:
            active[name].asked_at = self._host.now
            self._send(name, wire.REQUEST, active[name].life)

    def _find_mismatches(self, active: dict[str, _Process]) -> dict[Mismatch, list[str]]:
        found: dict[Mismatch, list[str]] = {}
        for name in sorted(active):
            theirs = active[name].settings
            if theirs is not None and (mismatch := compare(self._settings, theirs)):
                found.setdefault(mismatch, []).append(name)
        if self._loopback_entries and has_several_hosts(self._host.members()):
            found[Mismatch.LOOPBACK] = self._loopback_entries
        return found

    def _log(self) -> None:
        """Log all mistakes if one is new. A deploy that corrects them one by one adds no line."""
        current = {(kind, name) for kind, names in self.mismatches.items() for name in names}
        if current - self._logged:
            text = describe_mismatches(self.mismatches)
            self._host.remark(text, text)
        self._logged = current

    def _send(self, name: str, kind: int, life: int) -> None:
        with suppress(LocalProtocolError):  # the peer counts as failed here, and will ask again
            self._host.send(name, wire.encode(wire.Message(kind, life, self._settings)))

    def news_untrusted(self, payload: bytes, source: str) -> None:
        """Respond to a request, or record a response."""
        try:
            message = wire.parse_untrusted(payload)
        except DecodeError:
            self._host.bump("quorum_survey_malformed")
            return
        if message.kind == wire.REQUEST:
            self._send(source, wire.RESPONSE, message.life)
        elif message.kind == wire.RESPONSE:
            process = self._processes.get(source)
            # A late response may come from the predecessor of the process that has the name now.
            if process is not None and process.life == message.life:
                process.settings = message.settings

    def call(self, command: object, token: int) -> None:
        """Refuse a command, since the survey runs by itself."""
        del command, token
        raise LocalProtocolError("the quorum's survey takes no commands")

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        del payload, source
        raise RequestRefusedError("the quorum's survey uses only datagrams")
