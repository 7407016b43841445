"""One block of random faults: it takes each plan to its moment, and sees each fault through.

A fault that a replay leaves out goes through the same steps, without its effects. It takes its time
and its victims, so that the later faults come much as they did.
"""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import random
from contextlib import ExitStack, asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple, cast

import attrs
import trio

from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip.testing.kit.drawn_faults import DrawnFault
from trio_gossip.testing.kit.members import AGREEMENT, POLL_SECONDS, _as_list
from trio_gossip.testing.kit.random_faults.aiming import (
    ROUTINE_SECONDS,
    Aim,
    Routine,
    Shape,
    shape_of,
)
from trio_gossip.testing.kit.random_faults.effects import Stop, disturb, holding_traffic
from trio_gossip.testing.kit.random_faults.kinds import (
    OF_HOSTS,
    OF_LINKS,
    STOPS,
    USUAL,
    checked_limits,
)
from trio_gossip.testing.kit.random_faults.outages import Outage, Outages
from trio_gossip.testing.kit.random_faults.plans import DELAYS, Relation, draw_plans

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Generator, Iterable, Mapping

    from trio_gossip.testing.kit.faults import Place
    from trio_gossip.testing.kit.random_faults.kinds import FaultKind
    from trio_gossip.testing.kit.random_faults.plans import Plan
    from trio_gossip.testing.kit.supervisor import ProgramNetwork

REST_SECONDS: Final = 1.0
"""Maximum seconds from when a fault could strike until it is due. Without a rest, a busy program
would be restarted hundreds of times, and serve few requests.
"""

INSTANT: Final = 1e-6
"""Seconds from a line to a fault that strikes at once. The process finishes what takes no time."""

FIRST_FAULT_SECONDS: Final = REST_SECONDS + ROUTINE_SECONDS + DELAYS[1]
"""Maximum seconds from the start of a block to its first fault."""


class _Line(NamedTuple):
    """A line of the story that a fault has taken."""

    member: str
    sentence: str


class RandomFaults:
    """The faults of one block. The arguments are those of ``GossipNetwork.random_faults``."""

    def __init__(
        self,
        network: ProgramNetwork,
        kinds: tuple[FaultKind, ...],
        members: Place | Iterable[Place] | None,
        at_once: int,
        up_to: Mapping[FaultKind, float],
    ) -> None:
        if not (isinstance(cast("object", at_once), int) and at_once >= 1):
            raise ValueError(f"at_once must be an integer of 1 or more, not {at_once!r}")
        self._network = network
        self._at_once = at_once
        self._outages = Outages(network, _names(network, members), at_once)
        self._limits = _limits(network, self._outages.members, kinds, up_to)
        self._routine = Routine()
        self._offer: Callable[[_Line, Shape], None] | None = None
        """Gets each line and its shape, for the fault that waits for its moment."""
        self._last: Outage | None = None
        self._drawing = trio.CancelScope()
        self._finishing = trio.Event()

    @asynccontextmanager
    async def running(self) -> AsyncGenerator[None]:
        """Inject faults during a block. Without :meth:`finish`, nothing is restarted at its end."""
        drawn = self._network._drawn
        if drawn.is_drawing:
            raise RuntimeError("another block of random_faults() is running: use one at a time")
        drawn.is_drawing = True
        story = self._network._story
        story.listener = self._hear
        calendar = self._network._calendar
        calendar.has_random_fault = self._outages.is_any_in_force
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._inject_faults, nursery)
                yield
                nursery.cancel_scope.cancel()
        except BaseExceptionGroup as group:
            raise_unwrapped(group)
        finally:
            drawn.is_drawing = False
            story.listener = None
            calendar.has_random_fault = lambda: False

    async def finish(self) -> None:
        """End all faults, and wait until the members have recovered."""
        self._drawing.cancel()
        last = self._last
        if last is None:
            raise RuntimeError(
                "the block of random_faults() has ended before its first fault, so it has tested"
                f" nothing: let its workload last {FIRST_FAULT_SECONDS:g} virtual seconds or more,"
                " while its members are serving"
            )
        self._finishing.set()
        for outage in self._outages.open.copy():
            await outage.ended.wait()

        def what_lacks() -> str | None:
            # The last fault counts in any case, because a delayed packet can undo a recovery.
            return next(filter(None, map(self._what_lacks, [*self._outages.open, last])), None)

        with trio.move_on_after(AGREEMENT):
            await _poll(lambda: what_lacks() is None)
        if lack := what_lacks():
            text = f"no recovery within {AGREEMENT:g} virtual seconds after the random faults"
            raise trio.TooSlowError(f"{text}: {lack}")

    # -- finding a fault's moment -------------------------------------------------------

    def _hear(self, kind: str, member: str, sentence: str) -> None:
        if member in self._outages.members:
            shape = shape_of(kind, sentence, self._network._processes)
            now = trio.current_time()
            self._routine.advance(now)
            if self._offer is not None:
                self._offer(_Line(member, sentence), shape)
            self._routine.add(shape, now)

    async def _inject_faults(self, nursery: trio.Nursery) -> None:
        drawn = self._network._drawn
        with self._drawing:
            for plan in draw_plans(self._network.seed, drawn.count, self._limits, self._at_once):
                drawn.count = plan.number
                await self._inject(plan, nursery)

    async def _inject(self, plan: Plan, nursery: trio.Nursery) -> None:
        """Wait for a fault's moment, and start it."""
        if plan.relation is Relation.AFTER:
            await _poll(lambda: not self._outages.open)
            self._routine.resume(trio.current_time())
        rng = random.Random(f"{plan.seed} victims")
        with ExitStack() as held:
            line = await self._wait_for_line(plan, held)
            if line is None:
                targets = self._targets(plan)
                victim = rng.choice(targets) if targets else None
                moment = ""
            else:
                await trio.sleep(plan.delay or INSTANT)
                victim = line.member if line.member in self._targets(plan) else None
                when = f"{plan.delay:g} s after" if plan.delay else "as"
                moment = f"{when} {line.member} {line.sentence}"
            if victim is not None:
                self._strike(plan, self._add_victims(plan, victim, rng), moment, held, nursery)

    def _targets(self, plan: Plan) -> list[str]:
        """Return the members that a fault could hit now."""
        members = self._outages.members
        if self._last is not None and plan.relation is not Relation.AFTER:
            is_on_top = plan.relation is Relation.ON_TOP
            members = [name for name in members if (name in self._last.victims) == is_on_top]
        return [name for name in members if self._outages.may_hit(name, plan.kind)]

    async def _wait_for_line(self, plan: Plan, held: ExitStack) -> _Line | None:
        """Return the line at which a fault strikes, or None if none has come in its time."""
        aim = Aim(plan.seed)
        taken: _Line | None = None

        def offer(line: _Line, shape: Shape) -> None:
            nonlocal taken
            if aim.takes(shape, self._routine.shapes) and line.member in self._targets(plan):
                taken = line
                self._offer = None
                scope.cancel()
                if not plan.delay and self._network._drawn.is_selected(plan.number):
                    held.enter_context(holding_traffic(self._network, line.member))

        with trio.CancelScope() as scope:
            self._offer = offer
            try:
                latest = await self._wait_until_possible(plan)
                await trio.sleep_until(latest - ROUTINE_SECONDS)
                aim.is_due = True
                await trio.sleep_until(latest)
            finally:
                self._offer = None
        return taken

    async def _wait_until_possible(self, plan: Plan) -> float:
        """Wait until a fault could strike, and return when it does so if no line suits it."""
        last = self._last
        if last is not None and plan.relation is not Relation.AFTER:
            now = trio.current_time()
            if self._targets(plan) and now < last.until:
                return now + plan.lateness * (last.until - now)
            await last.ended.wait()
        return trio.current_time() + plan.lateness * REST_SECONDS + ROUTINE_SECONDS

    def _add_victims(self, plan: Plan, first: str, rng: random.Random) -> list[str]:
        victims = [first]
        others = [name for name in self._outages.members if name != first]
        for name in rng.sample(others, len(others)):
            if len(victims) < plan.victims and self._outages.may_hit(name, plan.kind, victims):
                victims.append(name)
        return victims

    # -- seeing a fault through ---------------------------------------------------------

    def _strike(
        self, plan: Plan, victims: list[str], moment: str, held: ExitStack, nursery: trio.Nursery
    ) -> None:
        """Start a fault. ``held`` releases the traffic that was held back for it, if any."""
        network = self._network
        outage = Outage(plan.kind, victims, network.now + plan.seconds)
        self._outages.add(outage)
        self._last = outage
        self._routine.suspend(network.now)
        undo = ExitStack()
        stops: list[Stop] = []
        if network._drawn.is_selected(plan.number):
            if plan.kind in STOPS:
                stops = [Stop(network, name) for name in victims]
            if plan.kind == "crash":
                undo.push(held.pop_all())  # what the process was about to send dies with it
            elif plan.kind not in OF_HOSTS:
                held.close()  # or `pause` would take the member for paused, and record nothing
            action = disturb(network, plan, victims, undo)
            undo.enter_context(self._recording(plan, action, moment))
        nursery.start_soon(self._see_through, plan, outage, stops, undo)

    @contextmanager
    def _recording(self, plan: Plan, action: str, moment: str) -> Generator[None]:
        """Add a fault to the report, and correct its duration if :meth:`finish` cuts it short."""
        injected = self._network._drawn.injected
        index = len(injected)
        began = trio.current_time()
        injected.append(DrawnFault(plan.number, began, f"{action} for {plan.seconds:g} s", moment))
        yield
        if trio.current_time() < began + plan.seconds:
            text = f"{action} until the end of the block"
            injected[index] = attrs.evolve(injected[index], action=text)

    async def _see_through(
        self, plan: Plan, outage: Outage, stops: list[Stop], undo: ExitStack
    ) -> None:
        """Let a fault last, end it, and wait for the recovery."""
        with undo:
            async with trio.open_nursery() as nursery:
                for stop in stops:
                    nursery.start_soon(stop.crash if plan.kind == "crash" else stop.terminate)
            with trio.move_on_after(plan.seconds):
                await self._finishing.wait()

        async with trio.open_nursery() as nursery:
            for stop in stops:
                nursery.start_soon(stop.restart)
        outage.ended.set()
        for stop in stops:
            # The story has no line before the member opens, but the program may have a window.
            self._hear("start", stop.name, "starts")

        await _poll(lambda: self._what_lacks(outage) is None)
        self._outages.open.remove(outage)

    def _what_lacks(self, outage: Outage) -> str | None:
        return self._outages.what_lacks(outage, is_last_wait=self._finishing.is_set())


def _names(network: ProgramNetwork, members: Place | Iterable[Place] | None) -> list[str] | None:
    """Return the names of the members to hit, or None for all programs."""
    if members is not None:
        return sorted({network._process(member).name for member in _as_list(members)})
    return None if network._programs else list(network.running)


def _limits(
    network: ProgramNetwork,
    members: list[str],
    kinds: tuple[FaultKind, ...],
    up_to: Mapping[FaultKind, float],
) -> dict[FaultKind, float]:
    """Return the kinds of fault that a block can inject, each with its limit."""
    if not members:
        raise ValueError("random_faults() has no member to hit: start the members before its block")
    has_links = len(network._links.hosts) > 1
    if not kinds:
        # A member without a program would come back without its handlers and jobs.
        has_programs = all(name in network._programs for name in members)
        kinds = (*STOPS, *USUAL) if has_programs else USUAL
    elif not has_links and (of_links := [kind for kind in kinds if kind in OF_LINKS]):
        raise ValueError(f"{of_links[0]!r} needs two hosts, but all members are on one")
    limits = checked_limits(kinds, up_to)
    return {kind: limit for kind, limit in limits.items() if has_links or kind not in OF_LINKS}


async def _poll(is_true: Callable[[], bool]) -> None:
    while not is_true():  # noqa: ASYNC110 - no event tells of a new incarnation
        await trio.sleep(POLL_SECONDS)
