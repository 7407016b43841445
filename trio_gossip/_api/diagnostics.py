"""``cluster.gone``, ``explain``, ``forget`` and ``trouble``: what a person on call asks."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import GossipError, LocalProtocolError, QuestionRefusedError
from trio_gossip._model.members import MemberState, name_error
from trio_gossip._runtime.exceptions import raise_unwrapped

if TYPE_CHECKING:
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.driver import Driver
    from trio_gossip._runtime.history import GoneMember
    from trio_gossip._runtime.rpc.server import Question

FORGET: Final = "trio-gossip forget"
"""The question by which a member has the others forget a name; each member answers it."""

FORGETTING_MAX: Final = 64
"""Members that ``forget`` tells at once; further ones wait for their turn. A member answers as
many of these at once, and is busy to more."""

FORGET_SECONDS: Final = 5.0
"""Seconds that each of them has; then it counts as not reached."""

SLOW_SECONDS: Final = 0.1
"""Usual lateness of its event loop from which a process counts as slow."""

SLOW_SCORE: Final = 3
"""Health score from which it does."""


class DiagnosticsMixin:
    """The part of :class:`.Cluster` that says what has happened, and what is wrong."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        if driver.config.wire == "native":
            driver.rpc_server.add(FORGET, self._forget_for, FORGETTING_MAX)

    def gone(self) -> list[GoneMember]:
        """Members that have failed or left, with the time and the reason.

        They are listed for ``gone_time``, a day, unless they come back or you :meth:`forget` them.
        The failed ones come first, and each kind is in the order in which they went.
        """
        self._driver.own_thread.check()
        return self._driver.history.gone(trio.current_time())

    def explain(self, name: str = "", *, verbose: bool = False) -> str:
        """What happened to a member, for a person: a line for each of its last changes.

        Args:
            name: of the member; without one, the last changes of all.
            verbose: with incarnations, the finding of each accuser and the time of each step.
        """
        self._driver.own_thread.check()
        return self._driver.history.explain(name, trio.current_time(), verbose=verbose)

    async def forget(self, name: str) -> dict[str, bool | None]:
        """Have all members take one that is not to come back off their lists of :meth:`gone`.

        That ends the alerts about it. The name can join again. On the wires of Go only this member
        forgets it.

        Returns:
            For each live member, whether it had the name listed; None if it was not reached.

        Raises:
            LocalProtocolError: it is no name, or the member is alive or suspect.
        """
        driver = self._driver
        await driver.check_running()
        if fault := name_error(name):
            raise LocalProtocolError(f"the name {fault}")
        members = driver.engine.members()
        if any(member.name == name for member in members):
            raise LocalProtocolError(f"{name} is here: only members that are gone are forgotten")
        others = [each for each in members if each.name != driver.config.name]
        others = others if driver.config.wire == "native" else []
        found: dict[str, bool | None] = {member.name: None for member in others}
        found[driver.config.name] = driver.history.forget(name)
        limiter = trio.CapacityLimiter(FORGETTING_MAX)

        async def forward(member: Member) -> None:
            async with limiter:
                with trio.move_on_after(FORGET_SECONDS), suppress(GossipError):
                    found[member.name] = await self._have_forget(member, name)

        try:
            async with trio.open_nursery() as nursery:
                for member in others:
                    nursery.start_soon(forward, member)
        except BaseExceptionGroup as group:
            raise_unwrapped(group)
        return found

    async def _have_forget(self, member: Member, name: str) -> bool:
        """A member that refuses once may be busy. If it does so twice it is an older one, which
        keeps no list.
        """
        for _ in range(2):
            with suppress(QuestionRefusedError):
                return bool(await self._driver.rpc_client.ask(member, FORGET, name.encode()))
        return False

    async def _forget_for(self, question: Question) -> bytes:
        was_listed = self._driver.history.forget(question.payload.decode(errors="replace"))
        return b"forgotten" if was_listed else b""

    def trouble(self) -> tuple[str, str] | None:
        """What is wrong with this member itself, and so with its view; None while nothing is.

        Returns:
            ``"cut off"``, ``"hard to reach"`` or ``"slow"``, and a sentence with what to do.
        """
        driver = self._driver
        driver.own_thread.check()
        engine, lag = driver.engine, driver.lag.snapshot().smoothed
        alive = sum(each.state is MemberState.ALIVE for each in engine.members())
        has_company = alive > 1
        if self._is_cut_off(has_company=has_company):
            return "cut off", (
                "nobody answers this member, so its view of the others is not to be trusted;"
                " look at its network, or whether all others are down"
            )
        if reach_trouble := engine.statistics().reach_trouble:
            return "hard to reach", reach_trouble
        if lag > SLOW_SECONDS:
            return "slow", f"this process is {lag:.1f} s late; give it CPU, or find what blocks it"
        if has_company and engine.health_score >= SLOW_SCORE:
            return "slow", (
                f"others answer this member, but late (health score {engine.health_score});"
                " look at its CPU and at lost packets"
            )
        return None

    def _is_cut_off(self, *, has_company: bool) -> bool:
        """Whether it misses members, and nobody answers. The last one that is left has no helpers,
        so that the engine takes a silence for a death there.
        """
        driver = self._driver
        is_unanswered = driver.engine.is_unanswered
        if has_company and not is_unanswered:
            return False
        known = (*driver.engine.members(), *(each.member for each in self.gone()))
        missed = {each.name for each in known if each.state is not MemberState.LEFT}
        missed.discard(driver.config.name)
        return bool(missed) if is_unanswered else driver.history.silent in missed
