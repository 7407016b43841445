"""One block of random faults: it takes each plan to its moment, and sees each fault through.

A fault that a replay leaves out goes through the same steps, without its effects. It takes its time
and its victims, so that the later faults come much as they did.
"""

from __future__ import annotations

import random
from contextlib import ExitStack, asynccontextmanager, contextmanager
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

import attrs
import trio

from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip.testing.kit.drawn_faults import DrawnFault
from trio_gossip.testing.kit.members import AGREEMENT, POLL_SECONDS
from trio_gossip.testing.kit.programs import Phase
from trio_gossip.testing.kit.random_faults.aiming import ROUTINE_SECONDS, Aim, Routine, Shapes
from trio_gossip.testing.kit.random_faults.effects import disturb
from trio_gossip.testing.kit.random_faults.kinds import (
    OF_LINKS,
    STOPS,
    USUAL,
    checked_limits,
)
from trio_gossip.testing.kit.random_faults.outages import Outage, Outages
from trio_gossip.testing.kit.random_faults.plans import DELAYS, Relation, draw_plans
from trio_gossip.testing.kit.steps import watching_steps
from trio_gossip.testing.lines import Line, Shape

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Generator, Mapping

    from trio_gossip.testing.kit.fault_access import FaultAccess, ProcessStop
    from trio_gossip.testing.kit.random_faults.kinds import FaultKind
    from trio_gossip.testing.kit.random_faults.plans import Plan
    from trio_gossip.testing.kit.steps import Stack

REST_SECONDS: Final = 1.0
"""Maximum seconds from when a fault could strike until it is due. Without a rest, a busy program
would be restarted hundreds of times, and serve few requests.
"""

INSTANT: Final = 1e-6
"""Seconds from a line to a fault that strikes at once. The process finishes what takes no time."""

FIRST_FAULT_SECONDS: Final = REST_SECONDS + ROUTINE_SECONDS + DELAYS[1]
"""Maximum seconds from the start of a block to its first fault."""

_OWN_LINES: Final = ("start", "ready", "warning")
"""The kinds of line that the faults themselves cause, whatever the program does."""


class _Cue(Enum):
    """What the faults wait for. A fault that has waited in vain leaves the best that has come."""

    LINES = auto()
    """The lines of the story."""
    STEPS = auto()
    """Also the awaits of the programs, which do not show which of them matter."""
    NONE = auto()
    """Nothing: a fault strikes when it is due."""


class RandomFaults:
    """The faults of one block. The arguments are those of ``GossipNetwork.random_faults``.

    ``members`` has the names of the members to hit, or is None for all programs.
    """

    def __init__(
        self,
        network: FaultAccess,
        kinds: tuple[FaultKind, ...],
        members: list[str] | None,
        at_once: int,
        up_to: Mapping[FaultKind, float],
        *,
        whole_hosts: bool,
    ) -> None:
        if not (isinstance(cast("object", at_once), int) and at_once >= 1):
            raise ValueError(f"at_once must be an integer of 1 or more, not {at_once!r}")
        self._network = network
        self._at_once = at_once
        self._outages = Outages(network, members, at_once, whole_hosts=whole_hosts)
        self._limits = _limits(network, self._outages.members, kinds, up_to)
        self._shapes = Shapes()
        self._routine = Routine()
        self._offer: Callable[[Line, Shape], None] | None = None
        """Gets each line and its shape, for the fault that waits for its moment."""
        self._is_blind = True
        """Whether the programs have told no line at all."""
        self._cue = _Cue.LINES
        self._best_cue = _Cue.NONE
        """The best that serving programs have given since the waiting fault became due."""
        self._stacks: dict[Stack, Shape] = {}
        self._last: Outage | None = None
        self._drawing = trio.CancelScope()
        self._finishing = trio.Event()

    @asynccontextmanager
    async def running(self) -> AsyncGenerator[None]:
        """Inject faults during a block. Without :meth:`finish`, nothing is restarted at its end."""
        drawn = self._network.drawn
        if drawn.is_drawing:
            raise RuntimeError("another block of random_faults() is running: use one at a time")
        drawn.is_drawing = True
        try:
            with self._network.watching(self._hear):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._inject_faults, nursery)
                    yield
                    nursery.cancel_scope.cancel()
        except BaseExceptionGroup as group:
            raise_unwrapped(group)
        finally:
            drawn.is_drawing = False
            drawn.in_force = 0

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
        if self._is_blind:
            self._network.drawn.has_blind_block = True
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

    def _hear(self, line: Line) -> None:
        if line.member not in self._outages.members:
            return
        if line.kind not in _OWN_LINES:
            self._is_blind = False
            if self._network.phase(line.member) is Phase.SERVING:
                self._cue = _Cue.LINES
                self._best_cue = _Cue.LINES
        self._pass_on(line, self._shapes.of(line, self._network.members()))

    def _hear_step(self, name: str, stack: Stack) -> None:
        if name not in self._outages.members:
            return
        if self._best_cue is _Cue.NONE:
            self._best_cue = _Cue.STEPS
        if self._cue is _Cue.LINES:
            return
        self._cue = _Cue.STEPS
        # By order of appearance, so that a line that is added for debugging moves no fault.
        shape = self._stacks.setdefault(stack, Shape("step", "", str(len(self._stacks))))
        code, number = stack[-1]
        place = {"text": f"{Path(code.co_filename).name}:{number}"}
        self._pass_on(Line(trio.current_time(), "step", name, "waits at {text}", place), shape)

    def _pass_on(self, line: Line, shape: Shape) -> None:
        now = trio.current_time()
        self._routine.advance(now)
        if self._offer is not None:
            self._offer(line, shape)
        self._routine.add(shape, now)

    async def _inject_faults(self, nursery: trio.Nursery) -> None:
        drawn = self._network.drawn
        with self._drawing:
            for plan in draw_plans(self._network.seed, drawn.count, self._limits, self._at_once):
                drawn.count = plan.number
                await self._inject(plan, nursery)

    async def _inject(self, plan: Plan, nursery: trio.Nursery) -> None:
        if plan.relation is Relation.AFTER:
            await _poll(lambda: not self._outages.open)
            self._routine.resume(trio.current_time())
        rng = random.Random(f"{plan.seed} victims")
        # What a member sends with its line is held back until the fault has started.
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
                self._strike(plan, self._add_victims(plan, victim, rng), moment, nursery)

    def _targets(self, plan: Plan) -> list[str]:
        members = self._outages.members
        if self._last is not None and plan.relation is not Relation.AFTER:
            is_on_top = plan.relation is Relation.ON_TOP
            members = [name for name in members if (name in self._last.victims) == is_on_top]
        return [name for name in members if self._outages.may_hit(name, plan.kind)]

    async def _wait_for_line(self, plan: Plan, held: ExitStack) -> Line | None:
        """Return the line at which a fault strikes, or None if none has come in its time."""
        aim = Aim(plan.seed)
        taken: Line | None = None

        def offer(line: Line, shape: Shape) -> None:
            nonlocal taken
            if aim.takes(shape, self._routine.shapes) and line.member in self._targets(plan):
                taken = line
                self._offer = None
                scope.cancel()
                if not plan.delay and self._network.drawn.is_selected(plan.number):
                    held.enter_context(self._network.hold_traffic(line.member))

        with trio.CancelScope() as scope, ExitStack() as watches:
            if self._is_blind or self._cue is not _Cue.LINES:
                watches.enter_context(watching_steps(self._hear_step))
            self._offer = offer
            try:
                await self._let_time_run_out(plan, aim)
            finally:
                self._offer = None
        return taken

    async def _let_time_run_out(self, plan: Plan, aim: Aim) -> None:
        """Make a fault due in its time, and return when it has to strike without a line."""
        last = self._last
        if last is not None and plan.relation is not Relation.AFTER:
            now = trio.current_time()
            if self._targets(plan) and now < last.until:
                latest = now + plan.lateness * (last.until - now)
                await trio.sleep_until(latest - ROUTINE_SECONDS)
                aim.is_due = True
                await trio.sleep_until(latest)
                return
            await last.ended.wait()
        await trio.sleep(plan.lateness * REST_SECONDS)
        aim.is_due = True
        if self._cue is not _Cue.NONE:
            self._best_cue = _Cue.NONE
            await trio.sleep(ROUTINE_SECONDS)
            self._cue = self._best_cue

    def _add_victims(self, plan: Plan, first: str, rng: random.Random) -> list[str]:
        """Return the victims of a fault: as many members or whole hosts as its plan has."""
        outages = self._outages
        if plan.kind == "blackout":
            return self._targets(plan)
        victims = [first]
        units = {outages.unit_of(first)}
        others = [name for name in outages.members if name != first]
        for name in rng.sample(others, len(others)):
            unit = outages.unit_of(name)
            is_wanted = unit in units or len(units) < plan.victims
            if is_wanted and outages.may_hit(name, plan.kind, victims):
                victims.append(name)
                units.add(unit)
        return victims

    # -- seeing a fault through ---------------------------------------------------------

    def _strike(self, plan: Plan, victims: list[str], moment: str, nursery: trio.Nursery) -> None:
        """Start a fault at once, and leave the rest to a task."""
        network = self._network
        now = trio.current_time()
        outage = Outage(plan.kind, victims, now + plan.seconds)
        self._outages.add(outage)
        network.drawn.in_force += 1
        self._last = outage
        self._routine.suspend(now)

        undo = ExitStack()
        stops: dict[str, ProcessStop] = {}
        if network.drawn.is_selected(plan.number):
            action = disturb(network, plan, victims, undo)
            undo.enter_context(self._recording(plan, action, moment))
            if plan.kind in (*STOPS, "blackout"):
                stops = {name: network.prepare_stop(name) for name in victims}
        nursery.start_soon(self._see_through, plan, outage, stops, undo)

    @contextmanager
    def _recording(self, plan: Plan, action: str, moment: str) -> Generator[None]:
        """Add a fault to the report, and correct its duration if :meth:`finish` cuts it short."""
        injected = self._network.drawn.injected
        index = len(injected)
        began = trio.current_time()
        injected.append(DrawnFault(plan.number, began, f"{action} for {plan.seconds:g} s", moment))
        yield
        if trio.current_time() < began + plan.seconds:
            text = f"{action} until the end of the block"
            injected[index] = attrs.evolve(injected[index], action=text)

    async def _see_through(
        self, plan: Plan, outage: Outage, stops: dict[str, ProcessStop], undo: ExitStack
    ) -> None:
        """Let a fault last, end it, and wait for the recovery."""

        def restart() -> None:
            for stop in stops.values():
                restarts.start_soon(stop.restart)

        is_terminate = plan.kind == "terminate"
        async with trio.open_nursery() as restarts:
            with undo:
                async with trio.open_nursery() as nursery:
                    for stop in stops.values():
                        nursery.start_soon(stop.terminate if is_terminate else stop.crash)
                if plan.kind == "blackout":  # the hosts are back before their switch
                    restart()
                with trio.move_on_after(plan.seconds):
                    await self._finishing.wait()
            if plan.kind != "blackout":
                restart()
        outage.ended.set()
        self._network.drawn.in_force -= 1
        for name in stops:
            # The story has no line before the member opens, but the program may have a window.
            self._hear(Line(trio.current_time(), "start", name, "starts"))

        await _poll(lambda: self._what_lacks(outage) is None)
        self._outages.open.remove(outage)

    def _what_lacks(self, outage: Outage) -> str | None:
        return self._outages.what_lacks(outage, is_last_wait=self._finishing.is_set())


def _limits(
    network: FaultAccess,
    members: list[str],
    kinds: tuple[FaultKind, ...],
    up_to: Mapping[FaultKind, float],
) -> dict[FaultKind, float]:
    """Return the kinds of fault that a block can inject, each with its limit."""
    if not members:
        raise ValueError("random_faults() has no member to hit: start the members before its block")
    has_links = len(network.hosts()) > 1
    if not kinds:
        # A member without a program would come back without its handlers and jobs.
        has_programs = set(members) <= set(network.programs())
        kinds = (*STOPS, *USUAL) if has_programs else USUAL
    elif not has_links and (of_links := [kind for kind in kinds if kind in OF_LINKS]):
        raise ValueError(f"{of_links[0]!r} needs two hosts, but all members are on one")
    limits = checked_limits(kinds, up_to)
    return {kind: limit for kind, limit in limits.items() if has_links or kind not in OF_LINKS}


async def _poll(is_true: Callable[[], bool]) -> None:
    while not is_true():  # noqa: ASYNC110 - no event tells of a new incarnation
        await trio.sleep(POLL_SECONDS)
