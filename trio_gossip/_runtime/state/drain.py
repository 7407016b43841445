"""The part of a drain that hands the state over to the members that stay."""

from __future__ import annotations

import math
from contextlib import nullcontext, suppress
from itertools import chain
from typing import TYPE_CHECKING, Final, TypeAlias

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.members import MemberState
from trio_gossip._runtime.flush import MORE_COPIES_SECONDS, SILENCE_SECONDS, has_peers, logger
from trio_gossip._runtime.readiness import Hold
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.codec._services import STATE_SERVICE
from trio_gossip.services._state.commands import StateAsk, StateHandOver
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from contextlib import AbstractAsyncContextManager

    from trio_gossip._model.members import Member
    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip.services._state.service import State

COPIES: Final = 3
"""Number of the oldest members to which a leaving member hands the state. The newest member gets
it too, because a deploy may be about to stop all old members.
"""

PEERS_MAX: Final = 64
"""Maximum number of members that a flush tries, if they do not respond or are leaving too."""

NEXT_PEER_SECONDS: Final = 0.25
"""Seconds without a confirmation after which the flush tries one more member."""

RETRY_SECONDS: Final = (0.02, 0.05, 0.1, 0.2, 0.4, 0.8)
"""Backoff between attempts to hand writes to one peer, which may not know this member yet."""

_Heirs: TypeAlias = dict[str, PeerStatus | None]
"""The members that a flush has tried, each with its status once it has confirmed the state."""


async def hand_writes_to(
    host: DriverHost,
    name: str,
    pauses: Iterable[float],
    limiter: AbstractAsyncContextManager[object] | None = None,
) -> bool:
    """Hand all writes to a member; return whether it confirmed them and is still active.

    ``pauses`` are the seconds before each further attempt. ``limiter`` is held during each attempt.
    """
    engine = host.engine
    remaining = iter(pauses)
    while _is_active(host, name):
        is_confirmed = False
        with suppress(LocalProtocolError):  # this member has ended, or has too many commands
            async with limiter or nullcontext():
                command = StateHandOver(name)
                is_confirmed = bool(await host.command(engine.call_service, STATE_SERVICE, command))
        if is_confirmed:
            return _is_active(host, name)  # a member that has left meanwhile keeps nothing
        if _has_left(host):
            break
        pause = next(remaining, None)
        if pause is None:
            break
        await trio.sleep(pause)
    return False


def _is_active(host: DriverHost, name: str) -> bool:
    member = host.engine.member(name)
    return member is not None and member.is_active


def _has_left(host: DriverHost) -> bool:
    """Return whether this member has stopped or announced its leave, so that retries are futile."""
    return host.stopped or host.engine.is_leaving


class DrainWrites:
    """A flush that hands the state to other members by stream, and awaits confirmation.

    No member knows whether it holds the last copy of a shared key, so it hands over all of them.
    They are safe once a member has confirmed them before it began to drain itself, because that
    member will do the same.
    """

    def __init__(
        self, driver: DriverHost, state: State, readiness: Readiness, draining: Draining
    ) -> None:
        self._driver = driver
        self._state = state
        self._readiness = readiness
        self._progress = draining.waiting
        self._flushed = 0
        """Number of this member's writes that a flush has delivered."""
        self._is_concluded = False
        """Whether this drain has handed the shared keys over, or has warned of their loss."""
        readiness.listeners.append(self._readiness_changed)
        draining.add_output("writes", self.count, self.flush)

    def _readiness_changed(self) -> None:
        if Hold.LEAVING not in self._readiness:  # the drain is over, and the next starts afresh
            self._is_concluded = False

    def _count_writes(self) -> int:
        """Return the number of this member's writes that may not have reached any peer."""
        driver = self._driver
        is_needed = self._state.wrote_recently(driver.engine.time) and has_peers(driver)
        return self._state.written - self._flushed if is_needed else 0

    def _count_keys(self) -> int:
        """Return the number of shared records to hand over, or of keys that would end here."""
        use = self._state.replica(Scope.SHARED).slots.use
        return use.records if has_peers(self._driver) else self._count_unstored()

    def _count_unstored(self) -> int:
        """Return the number of shared values that no known store would keep."""
        catch_up = self._state.catch_up
        if catch_up.is_stored() or catch_up.is_in_peer_store:
            return 0
        use = self._state.replica(Scope.SHARED).slots.use
        return use.records - use.deleted_records

    def count(self) -> int:
        """Return the number of unconfirmed recent writes, or else of unconfirmed shared keys."""
        if writes := self._count_writes():
            return writes
        return 0 if self._is_concluded else self._count_keys()

    async def flush(self) -> None:
        """Deliver the writes made so far and the shared keys, or warn that no member keeps them."""
        if not (self._count_writes() or self._count_keys()):
            return
        heirs: _Heirs = {}
        async with ProtectedNursery() as watching:
            watching.start_soon(self._cancel_at_silence, watching.cancel_scope, heirs)
            await self._hand_to_peers(heirs)
            watching.cancel_scope.cancel()
        is_kept = any(map(_keeps_keys, heirs.values()))
        if not is_kept and not self._is_concluded and self._count_unstored():
            # A member that has not responded, but is still active, may have the keys and stay.
            has_silent_peer = any(
                status is None and _is_active(self._driver, name) for name, status in heirs.items()
            )
            self._warn(is_sure=not has_silent_peer)
        self._is_concluded = True

    def _warn(self, *, is_sure: bool) -> None:
        self._driver.bump("state_last_copy")
        logger.warning(
            "%s (keys: %d). To keep them, pass a file as store= (--store for an agent), or wait"
            " until a new member is ready before you stop the last one",
            "no member keeps running, so the shared keys are about to be lost"
            if is_sure
            else "no member that keeps running has confirmed the shared keys, so they may be lost",
            self._count_unstored(),
        )

    async def _cancel_at_silence(self, scope: trio.CancelScope, heirs: _Heirs) -> None:
        """Have ``scope`` expire ``SILENCE_SECONDS`` after the last response or confirmation."""
        last_progress = -1
        while True:
            confirmations = sum(status is not None for status in heirs.values())
            progress = self._state.responses + confirmations
            if progress != last_progress:
                last_progress = progress
                scope.deadline = trio.current_time() + SILENCE_SECONDS
            await self._progress.park()

    async def _hand_to_peers(self, heirs: _Heirs) -> None:
        """Try members until one that stays has confirmed, and record each one's last status."""
        driver = self._driver
        written = self._state.written  # later writes may miss the handover
        running = 0
        ended = trio.Semaphore(0)

        async def hand_to(name: str) -> None:
            nonlocal running
            status = await self._hand_to(name)
            heirs[name] = status
            if status is not None:
                # The writes have reached a peer, even if it is leaving. Whether the shared keys
                # outlive that peer is a separate question, which `flush` settles.
                self._flushed = written
                # A leaving peer's store is only a fallback (see `_keeps_keys`): it gives the state
                # to no running member, so the search for one that stays goes on.
                if not status.is_leaving:
                    # The state is safe. The other running handovers get a moment to add copies.
                    scope.deadline = min(scope.deadline, trio.current_time() + MORE_COPIES_SECONDS)
            running -= 1
            ended.release()

        async with ProtectedNursery() as nursery:
            scope = nursery.cancel_scope
            # The scope has no deadline until a member that stays has confirmed.
            while scope.deadline == math.inf and len(heirs) < PEERS_MAX:
                # Choose again each time, because a deploy adds members while this one drains.
                names = choose_heirs(driver.engine.members(), driver.config.name)
                untried = [name for name in names if name not in heirs]
                if not untried and not running:
                    break
                # Begin with the oldest members and the newest one, then add one at a time.
                more = 1 if heirs else COPIES + 1
                for name in untried[:more]:
                    heirs[name] = None
                    running += 1
                    nursery.start_soon(hand_to, name)
                with trio.move_on_after(NEXT_PEER_SECONDS):
                    await ended.acquire()

    async def _hand_to(self, name: str) -> PeerStatus | None:
        """Hand the state to a member with retries. Return its status, or None after a failure."""
        pauses = iter(RETRY_SECONDS)
        while _is_active(self._driver, name) and not _has_left(self._driver):
            responses = self._state.responses
            status = await self._try_handover(name)
            if status is not None:
                return status
            # A rate limit interrupts a large transfer, so progress restarts the backoff.
            if self._state.responses != responses:
                pauses = iter(RETRY_SECONDS)
            pause = next(pauses, None)
            if pause is None:
                break
            await trio.sleep(pause)
        return None

    async def _try_handover(self, name: str) -> PeerStatus | None:
        """Return a member's status at a time when it had all of the state, or None."""
        status = await self._ask(name)
        if status is None:
            return None
        if self._state.catch_up.is_same(status):
            return status  # there is nothing to send
        if not await hand_writes_to(self._driver, name, pauses=()):
            return None
        if status.phase is CatchUpPhase.UNKNOWN:
            return status  # a second request would not tell any more
        return await self._ask(name)  # it may have begun to drain meanwhile

    async def _ask(self, name: str) -> PeerStatus | None:
        driver = self._driver
        status = None
        with suppress(LocalProtocolError):  # this member has ended, or has too many commands
            status = await driver.command(driver.engine.call_service, STATE_SERVICE, StateAsk(name))
        return status if isinstance(status, PeerStatus) else None


def _keeps_keys(status: PeerStatus | None) -> bool:
    """Return whether a member has confirmed the keys, and either stays or has a store."""
    return status is not None and (status.is_stored or not status.is_leaving)


def choose_heirs(members: Sequence[Member], own_name: str) -> list[str]:
    """Return the peers in the order in which a leaving member tries them; suspects come last.

    The oldest come first, because they are no short-lived scripts. The newest follow, because a
    deploy may be stopping all old members. A wrong clock hides that a member is new, so the order
    of arrival counts too.
    """
    peers = [member for member in members if member.name != own_name]
    by_arrival = [peer for peer in peers if peer.state is MemberState.ALIVE]
    by_age = sorted(by_arrival, key=lambda peer: peer.life)
    # Alternate between the member that started last and the one that arrived last.
    newest = chain.from_iterable(zip(reversed(by_age), reversed(by_arrival), strict=True))
    in_order = chain(by_age[:COPIES], newest, peers)
    return list(dict.fromkeys(peer.name for peer in in_order))  # each name at its first place
