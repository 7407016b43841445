"""The coordinator of a key operation: check on every member, then apply on every member.

If any member fails the check, the leases are released and nothing changes. Each phase sends one
request to all members, with bounded concurrency.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.services._keys.participant import LEASE_SECONDS
from trio_gossip.services._keys.removal import objections, objections_in
from trio_gossip.services._keys.report import KeyAnswer, KeyChangeError, KeyReport
from trio_gossip.services._keys.wire import (
    KeyOperation,
    KeyPhase,
    KeyRequest,
    Removal,
    decode_answer_untrusted,
    decode_removals_untrusted,
    encode_request,
)

if TYPE_CHECKING:
    from trio_gossip.engine._service import Host

REQUESTS_AT_ONCE: Final = 16
"""Maximum number of members that one key operation contacts concurrently. The other members wait in
a queue.
"""


class KeyRound:
    """A fan-out of one request to a set of members, which collects their responses.

    Args:
        names: The members to contact. The local member goes first, so that a request that fails
            locally is never sent.
        locally: Handles the request on the local member.
        done: Called once with all responses, possibly before :meth:`start` returns.
        sought: A key ID in hexadecimal. The first response that names it ends the round.
    """

    def __init__(
        self,
        host: Host,
        request: KeyRequest,
        names: Iterable[str],
        locally: Callable[[KeyRequest], KeyAnswer],
        done: Callable[[dict[str, KeyAnswer]], None],
        *,
        sought: str = "",
    ) -> None:
        self._host = host
        self._sought = sought
        self._is_found = False
        self._request = request
        self._payload = encode_request(request)
        self._waiting = deque(sorted(names, key=lambda name: (name != host.name, name)))
        self._locally = locally
        self._done = done
        self._in_flight = 0
        self._answers: dict[str, KeyAnswer] = {}

    def start(self) -> None:
        """Send requests up to the concurrency limit, or call ``done`` if none remain."""
        while self._waiting and self._in_flight < REQUESTS_AT_ONCE:
            name = self._waiting.popleft()
            if name == self._host.name:
                answer = self._locally(self._request)
                self._answers[name] = answer
                if not answer.ok or self._sought in answer.keys:  # no peer has been asked yet
                    self._waiting.clear()
                continue
            try:
                self._host.request(name, self._payload, partial(self._on_response, name))
            except LocalProtocolError as error:
                self._answers[name] = KeyAnswer(ok=False, error=str(error))
            else:
                self._in_flight += 1
        if not self._in_flight:
            self._done(self._answers)

    def stop(self) -> None:
        """Send no more requests. ``done`` gets the responses of the members already contacted."""
        self._waiting.clear()

    def _on_response(self, name: str, answer: bytes | Exception) -> None:
        """Record a member's response, or its failure, and contact the next member."""
        if self._is_found:
            return
        self._in_flight -= 1
        if isinstance(answer, bytes):
            try:
                self._answers[name] = self._decode(answer)
            except DecodeError as error:
                self._answers[name] = KeyAnswer(
                    ok=False, error=f"malformed response: {error.reason}"
                )
        else:
            # The report adds the member's name to each error.
            self._answers[name] = KeyAnswer(ok=False, error=str(answer).removeprefix(f"{name} "))
        self._is_found = self._sought in self._answers[name].keys
        if self._is_found:
            self._done(self._answers)
        else:
            self.start()

    def _decode(self, payload: bytes) -> KeyAnswer:
        answer = decode_answer_untrusted(payload)
        if self._request.asks_for_removals:
            return with_removals(answer, decode_removals_untrusted(payload))
        return answer


def with_removals(answer: KeyAnswer, removals: Iterable[Removal]) -> KeyAnswer:
    """Return a response in which the IDs of the removed keys follow those of the installed ones."""
    removed = [removal.key_id.hex() for removal in removals]
    return attrs.evolve(answer, keys=(*answer.keys, *removed))


CHECK_SECONDS: Final = LEASE_SECONDS / 2
"""Time limit in seconds for the check phase of a key change, after which nothing is changed. The
rest of the lease is reserved for applying the change.
"""

NEWCOMER: Final = KeyAnswer(ok=False, error="joined during the change")
"""The response recorded for a member that joined after the check phase."""


def key_listing(
    host: Host,
    locally: Callable[[KeyRequest], KeyAnswer],
    ended: Callable[[KeyReport], None],
    *,
    sought: bytes,
) -> KeyRound:
    """Return a round, not yet started, that collects the key IDs of all active members.

    With a ``sought`` ID, it also collects those of the removals that they remember, and ends as
    soon as a member names that ID.
    """

    def done(answers: Mapping[str, KeyAnswer]) -> None:
        ended(_report(KeyOperation.LIST, b"", answers))

    request = KeyRequest(KeyOperation.LIST, KeyPhase.CHECK, leaked=bool(sought))
    names = [member.name for member in host.members()]
    return KeyRound(host, request, names, locally, done, sought=sought.hex())


class KeyChange:
    """An operation that installs, activates or removes a key, if all active members agree.

    Args:
        secret: The key material for an install, and otherwise empty.
        leaked: Whether to remove the key without a grace period.
        is_routine: Whether to refuse the change if a member has failed, or fails meanwhile.
        locally: Handles a request on the local member.
        ended: Called once with the report, and with an error if the change was refused or is
            incomplete.
    """

    def __init__(
        self,
        host: Host,
        operation: KeyOperation,
        key_id: bytes,
        secret: bytes,
        *,
        leaked: bool,
        is_routine: bool,
        locally: Callable[[KeyRequest], KeyAnswer],
        ended: Callable[[KeyReport, KeyChangeError | None], None],
    ) -> None:
        self._host = host
        change = host.rng.getrandbits(64)
        self._request = KeyRequest(operation, KeyPhase.CHECK, change, key_id, leaked=leaked)
        self._secret = secret
        self._locally = locally
        self._ended = ended
        self._started = host.now
        self._is_routine = is_routine
        self._initially_active = self._active()
        self._answers: dict[str, KeyAnswer] = {}
        self._checking: KeyRound | None = None
        self._is_wanted = True

    def start(self) -> None:
        """Start the check phase on all active members."""
        self._started = self._host.now
        self._check(self._active())

    def abandon(self) -> None:
        """Cancel the change if it is still in the check phase.

        A change that is already being applied runs to completion, because a partial change is
        useless.
        """
        self._is_wanted = False
        if self._checking is not None:
            self._checking.stop()

    def _active(self) -> list[str]:
        return [member.name for member in self._host.members()]

    # -- check phase --------------------------------------------------------------------

    def _check(self, names: list[str]) -> None:
        checking = KeyRound(self._host, self._request, names, self._locally, self._checked)
        self._checking = checking
        checking.start()

    def _checked(self, answers: dict[str, KeyAnswer]) -> None:
        """Decide after a round of checks: give up, check the members that joined, or commit."""
        self._checking = None
        known = self._answers | answers
        active = self._active()
        # A member that has gone since the check has no vote. It has to catch up if it returns.
        self._answers = {name: known[name] for name in active if name in known}
        leased = [name for name, answer in self._answers.items() if answer.ok]
        newcomers = [name for name in active if name not in known]
        if self._is_routine:
            self._answers |= objections_in(self._answers)
            found = map(self._host.find, self._initially_active)
            self._answers |= objections(member for member in found if member is not None)
        # The first leases might expire during the commit, and leave the change incomplete.
        if self._host.now >= self._started + CHECK_SECONDS:
            late = f"the check phase took more than {CHECK_SECONDS:g} seconds"
            self._answers[self._host.name] = KeyAnswer(ok=False, error=late)
        all_agree = all(answer.ok for answer in self._answers.values())
        if not (self._is_wanted and all_agree):
            self._release(leased)
        elif newcomers:
            self._check(newcomers)
        else:
            self._commit()

    def _release(self, leased: list[str]) -> None:
        """Release the leases, so that the next change need not wait for them to expire."""
        release = attrs.evolve(self._request, phase=KeyPhase.RELEASE)
        KeyRound(self._host, release, leased, self._locally, self._released).start()

    def _released(self, _answers: dict[str, KeyAnswer]) -> None:
        self._end(refused=True)

    # -- commit phase -------------------------------------------------------------------

    def _commit(self) -> None:
        """Apply the change on the members that were checked. Only this phase sends the secret."""
        self._request = attrs.evolve(self._request, phase=KeyPhase.DO, secret=self._secret)
        self._secret = b""
        KeyRound(self._host, self._request, self._answers, self._locally, self._committed).start()

    def _committed(self, answers: dict[str, KeyAnswer]) -> None:
        """End the change after the commit phase. Members that joined meanwhile count as failed."""
        if list(answers) == [self._host.name] and not answers[self._host.name].ok:
            # The change failed locally, so it was not sent to any other member.
            others = [name for name in self._answers if name != self._host.name]
            self._answers |= answers
            self._request = attrs.evolve(self._request, secret=b"")
            self._release(others)
            return
        self._answers = answers
        for name in self._active():
            self._answers.setdefault(name, NEWCOMER)
        self._end(refused=False)

    def _end(self, *, refused: bool) -> None:
        report = _report(self._request.operation, self._request.key_id, self._answers)
        failed = refused or bool(report.failed)
        self._ended(report, KeyChangeError(report, refused=refused) if failed else None)


def _report(operation: KeyOperation, key_id: bytes, answers: Mapping[str, KeyAnswer]) -> KeyReport:
    # A local change that could not be saved counts as done while the operation runs, but it has an
    # error, and so fails in the report.
    ordered = {
        name: attrs.evolve(answers[name], ok=not answers[name].error) for name in sorted(answers)
    }
    return KeyReport(operation.name.lower(), key_id.hex(), ordered)
