"""Partition healing: reconnection attempts to failed members and unreachable seeds.

Most failed members are just restarting, so attempts are frequent at first and then back off. They
continue for ``rejoin_memory`` seconds for a member and indefinitely for a seed, so a partition
heals without an operator.

A member whose last peer has failed searches at a steady rate for a while. Its peers may restart
without having it as a seed. Until it finds them, they serve without its data and repeat its jobs.
"""

from __future__ import annotations

import math
from functools import partial
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.errors import PeerBusyError
from trio_gossip._model.members import Member, MemberState
from trio_gossip._util.lru import LRUDict
from trio_gossip.codec.messages import Dead
from trio_gossip.engine._probe import RESERVED, SimpleProbe

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from trio_gossip._model.addresses import Address
    from trio_gossip.codec.messages import Claim
    from trio_gossip.engine._anti_entropy.preflight import JoinPreflight
    from trio_gossip.engine._anti_entropy.push_pull import PushPull
    from trio_gossip.engine._anti_entropy.sessions import SyncCallback
    from trio_gossip.engine._claims.builder import ClaimBuilder
    from trio_gossip.engine._probe import ProbeTable
    from trio_gossip.engine.outputs import ExchangeId

SEEDS_MAX: Final = 64
"""Maximum number of seed addresses that joins add to the remembered list. Beyond the limit, the
oldest address is forgotten.
"""

LOST_MAX: Final = 4096
"""Maximum number of addresses of failed members and seeds that are retried. Beyond the limit, the
address that was lost first is no longer retried.
"""

FIRST_ATTEMPT_DELAY: Final = 0.25
"""Minimum age of a loss, in seconds, that the backoff assumes. It is also the earliest time of the
first attempt.
"""

BACKOFF_FACTOR: Final = 0.15
"""Backoff factor. Across the whole cluster, the mean pause between attempts to one address is twice
this factor times the square root of the seconds since the loss: 0.3 s after one second, and 7 s
after ten minutes.
"""

SEED_SHARING: Final = 2
"""Number of members that are assumed to retry a seed. It is low because no other member may have
been given that seed.
"""

FULL_RATE_SEEDS: Final = 3
"""Number of lost seeds that are retried at the full rate. A larger number of seeds shares the same
total rate, because one host name can resolve to thousands of addresses.
"""

SLOWDOWN_SCALE: Final = 100
"""Scale for the slowdown when many addresses are lost. Pauses double at three times this number of
lost addresses, and quadruple at fifteen times.
"""

STREAM_EVERY: Final = 8
"""Number of attempts to reach a member, on average, for each attempt that uses a stream. A firewall
may block packets but pass streams.
"""

ACK_SECONDS: Final = 5.0
"""Seconds to wait for a lost member to ack a rejoin ping."""

DIALS_MAX: Final = 16
"""Maximum number of concurrent streams to lost members. Beyond the limit, attempts use packets if
they can. An attempt to reach a seed cannot.
"""

SCAN_INTERVAL: Final = 0.1
"""Minimum seconds between two scans for attempts that are due."""

SEARCH_SECONDS: Final = 60.0
"""Seconds for which the only survivor searches for its peers, once per ``probe_interval``."""

SEARCH_FANOUT: Final = 3
"""Number of seeds, and of other lost addresses, that one round of the search tries."""


@attrs.define(slots=True, weakref_slot=False)
class _Lost:
    name: str | None
    """The last member at this address, or None for a seed that is retried by address alone."""
    since: float
    at: float = 0.0
    """The time of the next attempt."""
    probe: SimpleProbe | None = None
    """The pending ping of the last attempt."""

    def cancel_probe(self) -> None:
        if self.probe is not None:
            self.probe.end()
            self.probe = None


class Rejoin:
    """The scheduler of attempts to reach failed members and seeds.

    All members share the work of retrying a failed member. Each member retries its own seeds, which
    the others may not know.

    An attempt is a ping that carries the dead claim for the member to refute. If the member acks,
    the two run a push/pull exchange, which merges the tables of both sides of the partition.
    """

    def __init__(
        self, probes: ProbeTable, claim_builder: ClaimBuilder, push_pull: PushPull | JoinPreflight
    ) -> None:
        self._context = probes.context
        self._probes = probes
        self._claim_builder = claim_builder
        self._push_pull = push_pull
        self._seeds: LRUDict[Address, str | None] = LRUDict()
        """Each seed, with the name of the member that last responded there. That member may
        advertise a different address.
        """
        self._seeds_max = SEEDS_MAX
        self._lost: LRUDict[Address, _Lost] = LRUDict()
        self._next_due: _Lost | None = None
        """The loss with the earliest attempt, or None if it has to be searched for. Without it,
        each of many failures would search all the earlier ones.
        """
        self._dialling: dict[Address, ExchangeId] = {}
        """The latest exchange with each address, while that exchange is open."""
        self._search_at = math.inf
        """The time of the next round of the only survivor's search, if one is in progress."""
        self._search_until = 0.0
        self.has_rejoined_seed = False
        """Whether a seed has ever accepted a retry, of which no call of ``join`` is told."""

    def start(self) -> None:
        """Start the attempts, or resume them after a leave."""
        self._set_timer()

    def stop(self) -> None:
        """Stop the attempts, but keep the list of lost members."""
        self._context.timers.cancel(("rejoin", 0))

    def join(self, seed: Address, done: Callable[[int, Exception | None], None]) -> ExchangeId:
        """Join through ``seed`` on behalf of the application, and remember the seed.

        ``done`` is called with the number of members in the seed's table, or with the error.
        """
        self._seeds.put(seed, None, self._seeds_max)

        def ended(members: int, error: Exception | None, _: str | None) -> None:
            # Starting the backoff again at each refusal would add to the load of a busy seed.
            if error is not None and not (isinstance(error, PeerBusyError) and seed in self._lost):
                self.lost(seed)
            done(members, error)

        return self._dial(seed, None, ended)

    def remember(self, seeds: Iterable[Address]) -> None:
        """Replace the remembered seeds. The list is kept whole."""
        before = self._seeds
        self._seeds = LRUDict((seed, before.get(seed)) for seed in seeds)
        self._seeds_max = len(self._seeds) + SEEDS_MAX
        for seed in self._seeds:
            if seed not in before:
                self.lost(seed)

    def lost(self, address: Address, name: str | None = None) -> None:
        """Start retrying the address of a lost member or an unresponsive seed.

        Also retry the seeds at which the member called ``name`` last responded.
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
        self.forget(address)
        lost = _Lost(name, context.now)
        self._set_next(address, lost)
        evicted = self._lost.put(address, lost, LOST_MAX)
        if evicted is not None:
            _, oldest = evicted
            self._on_removed(oldest)
        self._set_timer()

    def lost_addresses(self) -> list[Address]:
        """Return the addresses of the failed members that are retried, without the seeds."""
        return [address for address in self._lost if address not in self._seeds]

    def member_changed(self, member: Member, was: MemberState | None) -> None:
        """Start retrying a member that has failed, or a seed whose member has left."""
        if member.is_active:
            return
        context = self._context
        was_active = was is not None and was.is_active
        if was_active and member.state is MemberState.FAILED and context.table.active == 1:
            self._search_at = context.now + context.config.probe_interval
            self._search_until = context.now + SEARCH_SECONDS
        self.lost(member.address, member.name)

    def tick(self) -> None:
        """Handle the timer: make the attempts that are due."""
        context = self._context
        for address, lost in list(self._lost.items()):
            if lost.at > context.now:
                continue
            if not self._is_wanted(address, lost):
                self.forget(address)
                continue
            self._try(address, lost)
            self._set_next(address, lost)
        if self._search_at <= context.now:
            self._search()
        self._set_timer()

    def open(self, address: Address, name: str | None) -> bool:
        """Start an exchange with ``address``, and return whether it was started.

        Return False if an exchange with that address is already connected, or if the application is
        joining through it.

        A dial that is still pending is cancelled in favour of the new dial. A host that has come
        back accepts a new connection immediately, whereas the old dial succeeds only when the
        kernel retransmits, which may be 16 seconds later.
        """
        streams = self._push_pull.streams
        before = self._dialling.get(address)
        if before is not None:
            if streams.is_connected(before) or before in self._context.outbox.commands.values():
                return False
            streams.cancel(before)

        self._dial(address, name)
        return True

    def _is_lost(self, address: Address, name: str | None) -> bool:
        """Return whether to retry an address.

        An address with an active member is never retried. Otherwise a seed always is, and any other
        address only if its member failed without a leave message.
        """
        context = self._context
        occupant = context.table.get(context.table.name_at(address) or "")
        if occupant is not None and occupant.member.is_active:
            return False
        if address in self._seeds or name is None:
            return address in self._seeds
        held = self._claim_builder.claim_to_refute(name)
        return isinstance(held, Dead) and not held.is_goodbye

    def _try(self, address: Address, lost: _Lost) -> None:
        """Try to reach a lost address once, by a stream or by a ping whose ack opens a stream."""
        context = self._context
        # A seed stands for whichever member listens there now. Its last member's name is of no use:
        # a successor with another name would not ack a ping for it.
        name = None if address in self._seeds else lost.name
        # A ping needs a name, and carries the claim that the member must refute to return. Without
        # that claim, a stream is the only way, even above ``DIALS_MAX``. Streams to seeds are still
        # bounded, because ``open`` keeps one for each address.
        # Testing for None changes no result: the table would have no claim under that name either.
        held = None if name is None else self._claim_builder.claim_to_refute(name)
        may_dial = len(self._dialling) < DIALS_MAX
        # On protocols with a preflight, always prefer a stream: a peek does not disturb an
        # unrelated process that has taken over the address. Otherwise use one now and then, in case
        # a firewall blocks packets.
        if held is None or (
            may_dial and (context.traits.looks_first or context.rng.random() * STREAM_EVERY < 1.0)
        ):
            if self.open(address, name):
                context.counters.increment("rejoin_tried")
            return
        lost.cancel_probe()
        self._ping(address, lost, held)

    def _is_wanted(self, address: Address, lost: _Lost) -> bool:
        """Return whether an address is still lost, and is a seed or within ``rejoin_memory``."""
        context = self._context
        oldest = context.now - context.config.rejoin_memory
        is_old = address not in self._seeds and lost.since < oldest
        return not is_old and self._is_lost(address, lost.name)

    def _search(self) -> None:
        """Run one round of the only survivor's search, or end the search."""
        context = self._context
        if context.table.active > 1 or context.now > self._search_until:
            self._search_at = math.inf
            return
        self._search_at = context.now + context.config.probe_interval
        missing = [
            address for address, lost in self._lost.items() if self._is_wanted(address, lost)
        ]
        # Seeds are drawn separately, so that many failed members do not crowd them out.
        seeds = [address for address in missing if address in self._seeds]
        others = [address for address in missing if address not in self._seeds]
        for group in (seeds, others):
            for address in context.rng.sample(group, min(len(group), SEARCH_FANOUT)):
                self._look_for(address, self._lost[address])

    def _look_for(self, address: Address, lost: _Lost) -> None:
        """Try an address without cancelling an earlier attempt, which may just be slow."""
        context = self._context
        held = None if lost.name is None else self._claim_builder.claim_to_refute(lost.name)
        if address in self._seeds and address not in self._dialling:
            context.counters.increment("rejoin_tried")
            self._dial(address, None)
        # On protocols with a preflight, a ping could disturb an unrelated process: see ``_try``.
        elif held is not None and not context.traits.looks_first:
            self._ping(address, lost, held)

    def _ping(self, address: Address, lost: _Lost, held: Claim) -> None:
        """Ping a lost member. A pending probe is reused, so that each address has at most one."""
        self._context.counters.increment("rejoin_tried")
        if lost.probe is None:
            lost.probe = SimpleProbe(self._probes, held.name, address, RESERVED)
        lost.probe.start(partial(self._on_probed, address, lost), ACK_SECONDS, 1, held)

    def _on_probed(self, address: Address, lost: _Lost, is_acked: bool) -> None:
        lost.probe = None
        if is_acked:
            self.open(address, lost.name)

    def forget(self, address: Address) -> None:
        """Stop retrying an address."""
        lost = self._lost.pop(address, None)
        if lost is not None:
            self._on_removed(lost)

    def _on_removed(self, lost: _Lost) -> None:
        lost.cancel_probe()
        if lost is self._next_due:
            self._next_due = None

    def _set_next(self, address: Address, lost: _Lost) -> None:
        """Schedule the next attempt, so that all members together retry as often as one would."""
        context = self._context
        age = max(context.now - lost.since, FIRST_ATTEMPT_DELAY)
        pause = context.rng.expovariate(1.0) * math.sqrt(1.0 + len(self._lost) / SLOWDOWN_SCALE)
        sharing = context.table.active
        if address in self._seeds:
            sharing = SEED_SHARING
            lost_seeds = sum(self._is_lost(seed, None) for seed in self._seeds)
            pause *= max(1.0, lost_seeds / FULL_RATE_SEEDS)
        soon = (math.sqrt(age) + BACKOFF_FACTOR * sharing * pause) ** 2 - age
        longest = context.config.rejoin_interval * context.table.active * pause
        lost.at = lost.since + age + min(soon, longest)
        if lost is self._next_due:
            # It was postponed, so another may come first. The other branch only saves a search.
            self._next_due = None
        elif self._next_due is not None and lost.at < self._next_due.at:
            self._next_due = lost

    def _set_timer(self) -> None:
        context = self._context
        if self._next_due is None:
            self._next_due = min(self._lost.values(), key=lambda lost: lost.at, default=None)
        at = math.inf if self._next_due is None else min(self._next_due.at, self._search_at)
        if at < math.inf:
            context.timers.set(("rejoin", 0), max(at, context.now + SCAN_INTERVAL))

    def _dial(
        self, address: Address, name: str | None, done: SyncCallback | None = None
    ) -> ExchangeId:
        def ended(members: int, error: Exception | None, peer: str | None) -> None:
            if self._dialling.get(address) == opened:
                del self._dialling[address]
            if address in self._seeds and peer is not None:
                self._seeds[address] = peer
            if done is not None:
                done(members, error, peer)
            elif joining and error is None:
                self.has_rejoined_seed = True

        # Only seeds, which a user supplied, may introduce unknown members. Otherwise two clusters
        # would merge when a member of one reuses the address of a failed member of the other.
        joining = address in self._seeds
        opened = self._push_pull.open(address, name, joining=joining, done=ended)
        self._dialling[address] = opened
        return opened
