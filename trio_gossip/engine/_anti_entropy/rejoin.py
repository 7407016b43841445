"""A lost member is looked for: at once, then more and more rarely, and for ever. Most of them are
being restarted, and a partition heals by itself.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._util.lru import LRUDict
from trio_gossip.codec.messages import Dead
from trio_gossip.engine._probe import RESERVED, SimpleProbe

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member, MemberState
    from trio_gossip.engine._anti_entropy.preflight import JoinPreflight
    from trio_gossip.engine._anti_entropy.push_pull import PushPull, Synced
    from trio_gossip.engine._claims.builder import ClaimBuilder
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.outputs import ExchangeId

SEEDS_MAX: Final = 64
"""Addresses remembered as seeds; the oldest is forgotten."""

LOST_MAX: Final = 4096
"""Lost members that are looked for; beyond it the one that was lost first is not looked for any
more."""

FIRST_TRY: Final = 0.25
"""Seconds before the first try."""

PAUSE: Final = 0.15
"""Between two tries of one address all members together let pass twice this times the root of the
seconds since the loss: 0.3 s after the first second, 7 s after ten minutes."""

SEED_SHARING: Final = 2
"""Members that count as looking for a seed: perhaps nobody else was given it."""

SEEDS_FEW: Final = 3
"""Lost seeds that are looked for at this pace; more of them share it, since one host name may lead
to thousands."""

MANY: Final = 100
"""With three times as many lost ones all pauses are twice as long, with fifteen times as many four
times."""

BY_STREAM: Final = 8
"""Of so many tries of a member one is a stream, since packets may be blocked where streams pass."""

ANSWER_SECONDS: Final = 5.0
"""Seconds for which the answer of a seed or a lost member is waited for."""

DIALS_MAX: Final = 16
"""Streams to lost members that may be open at once; beyond it packets have to do."""

PACE: Final = 0.1
"""Least seconds between two looks at what is due."""


@attrs.define(slots=True, weakref_slot=False)
class _Lost:
    name: str | None
    """The member that was there last; None where nobody was."""
    since: float
    at: float = 0.0
    """When it is tried next."""
    call: SimpleProbe | None = None
    """The last try by packet."""

    def hang_up(self) -> None:
        """Wait for no answer any more."""
        if self.call is not None:
            self.call.end()
            self.call = None


class Rejoin:
    """Looks for lost members, together with all others, and for seeds, which perhaps nobody else
    knows.

    A member is asked by a packet that says what is held against it. When it answers, the two bring
    their tables together, and with them those of both halves.
    """

    def __init__(
        self, probes: ProbeTable, known: ClaimBuilder, push_pull: PushPull | JoinPreflight
    ) -> None:
        self._context = probes.context
        self._probes = probes
        self._known = known
        self._push_pull = push_pull
        self._seeds: LRUDict[Address, str | None] = LRUDict()
        """With the name that answered there last: perhaps a member that tells another address."""
        self._lost: LRUDict[Address, _Lost] = LRUDict()
        self._dialling: dict[Address, ExchangeId] = {}
        """The last exchange with each address that is open still."""

    def start(self) -> None:
        """Begin, or go on after a leave."""
        self._set_timer()

    def stop(self) -> None:
        """Stop; lost members stay remembered."""
        self._context.timers.cancel(("rejoin", 0))

    def join(self, seed: Address, done: Callable[[int, Exception | None], None]) -> ExchangeId:
        """Exchange tables with a seed for the application, and remember it. ``done`` hears how
        many members it told of, or why it did not.
        """
        self._seeds.put(seed, None, SEEDS_MAX)

        def ended(members: int, error: Exception | None, _: str | None) -> None:
            if error is not None:
                self.lost(seed)
            done(members, error)

        return self._dial(seed, None, ended, joining=True)

    def remember(self, seeds: Iterable[Address]) -> None:
        """Replace the addresses to come back to; of too many the latest are kept."""
        before, self._seeds = self._seeds, LRUDict()
        for seed in seeds:
            self._seeds.put(seed, before.get(seed), SEEDS_MAX)
        for seed in self._seeds:
            if seed not in before:
                self.lost(seed)

    def lost(self, address: Address, name: str | None = None) -> None:
        """A member is gone, or a seed did not answer: look there from now on, and at seeds that led
        to this member.
        """
        context = self._context
        for seed, answered in list(self._seeds.items()):
            if answered is not None and answered == name and seed != address:
                self.lost(seed)
        if (
            context.leaving
            or address == context.me.member.address
            or not self._is_lost(address, name)
        ):
            return
        self._forget(address)
        lost = _Lost(name, context.now)
        self._set_next(address, lost)
        oldest = self._lost.put(address, lost, LOST_MAX)
        if oldest is not None:
            oldest[1].hang_up()
        self._set_timer()

    def member_changed(self, member: Member, was: MemberState | None) -> None:
        """Look for a member that has failed or left."""
        del was
        if not member.is_active:
            self.lost(member.address, member.name)

    def tick(self) -> None:
        """Timer: try those whose time has come."""
        context = self._context
        oldest = context.now - context.config.rejoin_memory
        for address, lost in list(self._lost.items()):
            if lost.at > context.now:
                continue
            is_old = address not in self._seeds and lost.since < oldest
            if is_old or not self._is_lost(address, lost.name):
                self._forget(address)
                continue
            self._try(address, lost)
            self._set_next(address, lost)
        self._set_timer()

    def open(self, address: Address, name: str | None) -> bool:
        """Exchange tables with an address; False while one that has begun is under way, or the
        application joins there.

        A dial that still waits is given up for the new one: a host that is back answers this at
        once, and the other when its kernel tries again, which may be 16 seconds later.
        """
        streams, before = self._push_pull.streams, self._dialling.get(address)
        if before is not None:
            if streams.is_connected(before) or before in self._context.outbox.commands.values():
                return False
            streams.cancel(before)

        self._dial(address, name)
        return True

    # -- inside -------------------------------------------------------------------------

    def _is_lost(self, address: Address, name: str | None) -> bool:
        """Whether to look there: for anybody at a seed, else for a member that said no goodbye."""
        context = self._context
        there = context.table.get(context.table.name_at(address) or "")
        if there is not None and there.member.is_active:
            return False
        if address in self._seeds or name is None:
            return address in self._seeds
        held = self._known.claim_to_refute(name)
        return isinstance(held, Dead) and not held.is_goodbye

    def _try(self, address: Address, lost: _Lost) -> None:
        context = self._context
        is_seed = address in self._seeds
        held = None if is_seed or lost.name is None else self._known.claim_to_refute(lost.name)
        may_dial = len(self._dialling) < DIALS_MAX
        # Where a look comes first, it also annoys nobody who has the address by now.
        if held is None or (
            may_dial and (context.traits.looks_first or context.rng.random() * BY_STREAM < 1.0)
        ):
            if self.open(address, None if is_seed else lost.name):
                context.counters.increment("rejoin_tried")
            return
        context.counters.increment("rejoin_tried")
        lost.hang_up()
        lost.call = SimpleProbe(self._probes, held.name, address, RESERVED)
        lost.call.start(partial(self._called, address, lost), ANSWER_SECONDS, 1, held)

    def _called(self, address: Address, lost: _Lost, has_answered: bool) -> None:
        lost.call = None
        if has_answered:
            self.open(address, lost.name)

    def _forget(self, address: Address) -> None:
        lost = self._lost.pop(address, None)
        if lost is not None:
            lost.hang_up()

    def _set_next(self, address: Address, lost: _Lost) -> None:
        """Choose a moment: all who look for it do so as often together as one alone would."""
        context = self._context
        age = max(context.now - lost.since, FIRST_TRY)
        pause = context.rng.expovariate(1.0) * math.sqrt(1.0 + len(self._lost) / MANY)
        sharing = context.table.active
        if address in self._seeds:
            sharing = SEED_SHARING
            lost_seeds = sum(self._is_lost(each, None) for each in self._seeds)
            pause *= max(1.0, lost_seeds / SEEDS_FEW)
        soon = (math.sqrt(age) + PAUSE * sharing * pause) ** 2 - age
        longest = context.config.rejoin_interval * context.table.active * pause
        lost.at = lost.since + age + min(soon, longest)

    def _set_timer(self) -> None:
        context = self._context
        at = min((lost.at for lost in self._lost.values()), default=math.inf)
        if at < math.inf:
            context.timers.set(("rejoin", 0), max(at, context.now + PACE))

    def _dial(
        self,
        address: Address,
        name: str | None,
        done: Synced | None = None,
        *,
        joining: bool = False,
    ) -> ExchangeId:
        def ended(members: int, error: Exception | None, peer: str | None) -> None:
            if self._dialling.get(address) == opened:
                del self._dialling[address]
            if address in self._seeds and peer is not None:
                self._seeds[address] = peer
            if done is not None:
                done(members, error, peer)

        # Only a person may bring strangers: else the address of a dead member that a member of
        # another cluster has by now would make the two one.
        joining = joining or address in self._seeds
        opened = self._push_pull.open(address, name, joining=joining, done=ended)
        self._dialling[address] = opened
        return opened
