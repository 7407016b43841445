"""The part of a drain that hands the state over to the members that stay."""

from __future__ import annotations

import math
from contextlib import nullcontext, suppress
from itertools import chain
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.members import MemberState
from trio_gossip._runtime.flush import MORE_COPIES_SECONDS, SILENCE_SECONDS, has_peers, logger
from trio_gossip._runtime.readiness import Hold
from trio_gossip.codec._services import STATE_SERVICE
from trio_gossip.services._state.commands import StateAsk, StateHandOver
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import Phase, Status

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from contextlib import AbstractAsyncContextManager

    from trio_gossip._model.members import Member
    from trio_gossip._runtime.drain import Draining
    from trio_gossip._runtime.host import Host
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


async def hand_writes_to(
    host: Host,
    name: str,
    pauses: Iterable[float],
    limiter: AbstractAsyncContextManager[object] | None = None,
) -> bool:
    """Hand all writes to a member; return whether it confirmed them and is still active.

    Args:
        host: The driver.
        name: The member's name.
        pauses: The seconds to wait before each further attempt.
        limiter: Held during each attempt.
    """
    engine = host.engine
    is_confirmed = False
    remaining = iter(pauses)
    while (member := engine.member(name)) is not None and member.is_active:
        if is_confirmed:
            return True
        with suppress(LocalProtocolError):  # this member has ended, or has too many commands
            async with limiter or nullcontext():
                command = engine.call_service, STATE_SERVICE, StateHandOver(name)
                is_confirmed = bool(await host.command(*command))
        if not is_confirmed:
            if host.stopped or engine.is_leaving or (pause := next(remaining, None)) is None:
                break
            await trio.sleep(pause)
    return False


class DrainWrites:
    """A flush that hands the state to other members by stream, and awaits confirmation.

    No member knows whether it holds the last copy of a shared key, so it hands over all of them.
    They are safe once a member has confirmed them before it began to drain itself, because that
    member will do the same.
    """

    def __init__(
        self, driver: Host, state: State, readiness: Readiness, draining: Draining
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
        self._is_concluded &= Hold.LEAVING in self._readiness

    def _count_writes(self) -> int:
        driver = self._driver
        is_needed = self._state.wrote_recently(driver.engine.time) and has_peers(driver)
        return self._state.written - self._flushed if is_needed else 0

    def _count_keys(self) -> int:
        """Return the number of shared records to hand over, or of keys that would end here."""
        use = self._state.replica(Scope.SHARED).slots.use
        return use.records if has_peers(self._driver) else self._count_unstored()

    def _count_unstored(self) -> int:
        use = self._state.replica(Scope.SHARED).slots.use
        is_stored = self._state.catch_up.is_stored or self._state.catch_up.is_in_peer_store
        return 0 if is_stored else use.records - use.deleted_records

    def count(self) -> int:
        """Return the number of unconfirmed recent writes, or else of unconfirmed shared keys."""
        return self._count_writes() or (0 if self._is_concluded else self._count_keys())

    async def flush(self) -> None:
        """Deliver the writes made so far and the shared keys, or warn that no member keeps them."""
        if not (self._count_writes() or self._count_keys()):
            return
        heirs: dict[str, Status | None] = {}
        async with trio.open_nursery() as watching:
            watching.start_soon(self._cancel_at_silence, watching.cancel_scope, heirs)
            await self._hand_to_peers(heirs)
            watching.cancel_scope.cancel()
        is_kept = any(each and (each.is_stored or not each.is_leaving) for each in heirs.values())
        if not (is_kept or self._is_concluded) and self._count_unstored():
            self._warn(is_sure=all(each or not self._is_active(it) for it, each in heirs.items()))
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

    def _is_active(self, name: str) -> bool:
        member = self._driver.engine.member(name)
        return member is not None and member.is_active

    async def _cancel_at_silence(
        self, scope: trio.CancelScope, heirs: dict[str, Status | None]
    ) -> None:
        seen = -1
        while True:
            if (progress := self._state.responses + sum(map(bool, heirs.values()))) != seen:
                seen = progress
                scope.deadline = trio.current_time() + SILENCE_SECONDS
            await self._progress.park()

    async def _hand_to_peers(self, heirs: dict[str, Status | None]) -> None:
        """Try members until one that stays has confirmed, and record each one's last status."""
        driver = self._driver
        written = self._state.written
        running = 0
        ended = trio.Semaphore(0)

        async def hand_to(name: str) -> None:
            nonlocal running
            status = heirs[name] = await self._hand_to(name)
            if status is not None:
                self._flushed = written
                if not status.is_leaving:
                    scope.deadline = min(scope.deadline, trio.current_time() + MORE_COPIES_SECONDS)
            running -= 1
            ended.release()

        async with trio.open_nursery() as nursery:
            scope = nursery.cancel_scope
            while scope.deadline == math.inf and len(heirs) < PEERS_MAX:
                names = choose_heirs(driver.engine.members(), driver.config.name)
                untried = [name for name in names if name not in heirs]
                if not (untried or running):
                    break
                for name in untried[: 1 if heirs else COPIES + 1]:
                    heirs[name], running = None, running + 1
                    nursery.start_soon(hand_to, name)
                with trio.move_on_after(NEXT_PEER_SECONDS):
                    await ended.acquire()

    async def _hand_to(self, name: str) -> Status | None:
        """Hand the state to a member, and return its status at a time when it had all of it."""
        driver = self._driver
        pauses = iter(RETRY_SECONDS)
        while self._is_active(name) and not (driver.stopped or driver.engine.is_leaving):
            responses = self._state.responses
            status = await self._ask(name)
            if status is not None and self._state.catch_up.is_same(status):
                return status
            if status is not None and await hand_writes_to(driver, name, ()):
                # It may have begun to drain meanwhile.
                status = status if status.phase is Phase.UNKNOWN else await self._ask(name)
                if status is not None:
                    return status
            if self._state.responses != responses:  # a rate limit interrupts a large transfer
                pauses = iter(RETRY_SECONDS)
            if (pause := next(pauses, None)) is None:
                break
            await trio.sleep(pause)
        return None

    async def _ask(self, name: str) -> Status | None:
        driver = self._driver
        status = None
        with suppress(LocalProtocolError):  # this member has ended, or has too many commands
            status = await driver.command(driver.engine.call_service, STATE_SERVICE, StateAsk(name))
        return status if isinstance(status, Status) else None


def choose_heirs(members: Sequence[Member], own_name: str) -> list[str]:
    """Return the peers in the order in which a leaving member tries them; suspects come last.

    The oldest come first, because they are no short-lived scripts. The newest follow, because a
    deploy may be stopping all old members. A wrong clock hides that a member is new, so the order
    of arrival counts too.
    """
    peers = [each for each in members if each.name != own_name]
    alive = [each for each in peers if each.state is MemberState.ALIVE]
    by_age = sorted(alive, key=lambda each: each.life)
    newest = chain.from_iterable(zip(reversed(by_age), reversed(alive), strict=True))
    return list(dict.fromkeys(each.name for each in chain(by_age[:COPIES], newest, peers)))
