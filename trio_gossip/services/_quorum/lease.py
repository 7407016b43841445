"""The lease of a member with the setting ``quorum``: it serves only while most hosts respond.

The member pings one member on each listed host. The pings are ordinary ones, so any member can
respond for its host, whatever its version and settings, and nobody records who holds a lease.

Invariants:

- A lease is counted from the moment at which a ping was *sent*, and is shorter than the silence for
  which a member is declared failed. So it has ended before the other side stops waiting for its
  holder.
- Any two majorities share a host. So a member that regains its lease finds what it has missed on
  one of the hosts that respond to it. The members that respond for them are its *witnesses*.
- If the member's own host is the only one listed, it is the *referee*. Every lease on another host
  then comes from this one.

The first invariant fails behind a firewall that answers with TCP resets, unless ``kernel_evidence``
is off. With the default profile, a member there can serve old values for about 1.5 seconds after a
flush on the other side has returned.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip.services._quorum.hosts import ListedHosts, Resolution
from trio_gossip.services._quorum.roll_call import RollCall

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Collection, Iterable, Sequence

    from trio_gossip._model.config.settings import Config
    from trio_gossip._model.members import Member
    from trio_gossip.services._quorum.hosts import Machine

LEASE_SHARE: Final = 0.75
"""Length of a lease, as a share of the shortest silence for which a member is declared failed."""

RENEWAL_SHARE: Final = 1 / 6
"""Time between two pings to a listed host that responds, as a share of the lease."""

RETRY_SHARE: Final = 1 / 12
"""Time after which a host that has not responded is pinged again, as a share of the lease."""

RESTORING_SHARE: Final = 0.5
"""Time for which a majority must respond after a lapse before it counts, as a share of the lease.
The other side needs it to learn that this member is alive. Until then its flushes leave it out.
"""

ACK_SECONDS: Final = 1.5
"""Seconds within which an ack counts for the lease, unless ``probe_timeout`` is longer. Over a
slower link, a member that was declared failed cannot be revived, so it must not serve.
"""

RETRY_PINGS_MAX: Final = 3
"""Maximum number of members of a silent host that are pinged at once. Each retry draws anew."""

_TEXT_BY_RESOLUTION: Final = {
    Resolution.PENDING: "is being looked up",
    Resolution.UNKNOWN: "could not be looked up",
    Resolution.NO_MACHINE: "resolves to no machine",
    Resolution.SEVERAL_MACHINES: "resolves to several machines",
}


def shortest_silence(config: Config) -> float:
    """Return the seconds for which a member must at least be silent to be declared failed."""
    if config.detector == "memberlist":
        return config.suspicion_mult * config.probe_interval
    return config.floor_silent


def ack_timeout(config: Config) -> float:
    """Return the seconds after a ping within which its ack counts."""
    return max(ACK_SECONDS, config.probe_timeout)


class LeasePhase(Enum):
    """The state of a lease. The member may serve only in ``HELD``."""

    STARTING = auto()
    """No majority has responded yet, but the member is too new to have been declared failed."""
    HELD = auto()
    LAPSED = auto()
    RESTORING = auto()
    """A majority responds again, but has not done so for long enough."""


@attrs.frozen
class Steps:
    """What the caller of :meth:`Lease.advance` has to do.

    Attributes:
        lookups: The entries to look up. Pass each result to :meth:`Lease.looked_up`.
        pings: The members to ping. Pass each ack within :func:`ack_timeout` to :meth:`Lease.acked`.
        witnesses: None, unless the lease has just been granted. The member must then fetch the
            data of these peers before it serves.
        lost: The members to declare failed. Only a referee names any; see :class:`RollCall`.
    """

    lookups: Sequence[str]
    pings: Sequence[Member]
    witnesses: frozenset[str] | None
    lost: Sequence[Member]


@attrs.frozen
class Staffing:
    """The active members on the listed hosts.

    Attributes:
        hosts: The active members on each host that has any. This member is among them.
        majority: The number of hosts that make a quorum.
    """

    hosts: Sequence[Sequence[Member]]
    majority: int

    @property
    def has_majority(self) -> bool:
        return len(self.hosts) >= self.majority


@attrs.define
class _Contact:
    """The pings to one machine.

    Attributes:
        peers: Its active members, other than this one.
        responder: The member that has acked last, if any.
        acked_at: When the latest ping was sent that one of its members has acked.
    """

    peers: list[Member] = attrs.Factory(list["Member"])
    responder: str | None = None
    acked_at: float = -math.inf
    pinged_at: float = -math.inf

    @property
    def is_awaited(self) -> bool:
        """Return whether the latest ping has had no ack."""
        return self.acked_at < self.pinged_at


class Lease:
    """The decision whether this member has a quorum. Call :meth:`advance` after every input.

    Times are those of a clock that keeps running while the process is paused.

    Args:
        silence: The shortest silence, in seconds, for which a member is declared failed.
        rng: Chooses among the members of a host.
        now: The time of the start.
    """

    def __init__(
        self,
        entries: Iterable[str],
        silence: float,
        is_own: Callable[[str], bool],
        rng: random.Random,
        now: float,
        *,
        is_spare: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self.seconds = LEASE_SHARE * silence
        self.phase = LeasePhase.STARTING
        self._is_own = is_own
        self._rng = rng
        self._hosts = ListedHosts(entries, is_own, is_spare)
        self._contacts = {machine: _Contact() for machine in self._hosts.machines}
        self._peers: Sequence[Member] = ()
        self._started_at = now
        self._phase_began_at = now
        self._advanced_at = now
        self._majority_until = -math.inf
        """When the responses so far cease to be a majority."""
        self._roll_call = RollCall(silence, RETRY_SHARE * self.seconds, rng)

    @property
    def ends_at(self) -> float:
        """Return the time from which the member must not serve, unless the lease is renewed."""
        return self._majority_until if self.phase is LeasePhase.HELD else -math.inf

    # -- inputs ---------------------------------------------------------------------------

    def looked_up(self, entry: str, addresses: Collection[str] | None, now: float) -> None:
        """Record the IP addresses of an entry. A denial has none, and None means no answer."""
        self._hosts.end_lookup(entry, addresses, now)
        self._follow_machines()

    def _follow_machines(self) -> None:
        # An ack counts for the machine that has sent it, and not for an entry that has moved on.
        self._contacts = {
            machine: self._contacts.get(machine) or _Contact() for machine in self._hosts.machines
        }
        self._place_peers()

    def set_peers(self, peers: Sequence[Member]) -> None:
        self._peers = peers
        self._place_peers()

    def _place_peers(self) -> None:
        for machine, contact in self._contacts.items():
            contact.peers = [peer for peer in self._peers if self._runs_on(peer, machine)]
        remote = [peer for peer in self._peers if not self._is_own(peer.address.host)]
        self._roll_call.set_peers(remote)

    def set_isolated(self, is_isolated: bool) -> None:
        """Record the start or the end of this member's isolation."""
        self._roll_call.is_isolated = is_isolated

    def acked(self, peer: Member, sent_at: float) -> None:
        self._roll_call.acked(peer)
        for machine, contact in self._contacts.items():
            if self._runs_on(peer, machine) and sent_at > contact.acked_at:
                contact.acked_at = sent_at
                contact.responder = peer.name

    def _runs_on(self, peer: Member, machine: Machine) -> bool:
        host = peer.address.host
        return host in machine.addresses or (machine.is_own and self._is_own(host))

    # -- decisions ------------------------------------------------------------------------

    def extend(self, now: float) -> None:
        """Apply the acks to a running lease. Only :meth:`advance` brings an ended one back."""
        if now < self.ends_at:
            self._count_votes(now)

    def advance(self, now: float) -> Steps:
        """Update the phase, and return what is due."""
        # The lapse comes first. After a pause, this member's own host would otherwise renew the
        # lease as if nothing had happened.
        self._notice_lapse(now)
        self._advanced_at = now
        if self._hosts.read_addresses():
            self._follow_machines()
        self._count_votes(now)
        is_granted = self._grant(now)
        # Silence during a lapse proves nothing, because this process may have been paused.
        self._roll_call.advance(now, may_run=self._is_referee and self.phase is LeasePhase.HELD)
        return Steps(
            lookups=self._start_lookups(now),
            pings=[*self._ping_hosts(now), *self._roll_call.take_pings(now)],
            witnesses=self._witnesses(now) if is_granted else None,
            lost=self._roll_call.lost(now),
        )

    @property
    def deadline(self) -> float:
        """Return the time at which :meth:`advance` is due."""
        renewal_at = self._advanced_at + RENEWAL_SHARE * self.seconds  # this host's own vote
        times = [renewal_at, self._phase_ends_at, self._roll_call.deadline]
        for machine, contact in self._contacts.items():
            times.append(self._ping_at(machine, contact))
            times += [self._lookup_at(entry, machine) for entry in machine.entries]
        return min(times)

    @property
    def _phase_ends_at(self) -> float:
        """Return when the phase changes if no further ack arrives."""
        if self.phase is LeasePhase.STARTING:
            return self._started_at + self.seconds
        if self.phase is LeasePhase.RESTORING:
            return min(self._majority_until, self._restored_at)
        return self._majority_until if self.phase is LeasePhase.HELD else math.inf

    @property
    def _restored_at(self) -> float:
        return self._phase_began_at + RESTORING_SHARE * self.seconds

    @property
    def _is_referee(self) -> bool:
        return all(machine.is_own for machine in self._contacts)

    def _enter(self, phase: LeasePhase, now: float) -> None:
        self.phase = phase
        self._phase_began_at = now

    def _notice_lapse(self, now: float) -> None:
        if self.phase is LeasePhase.STARTING:
            # A referee needs no ack, so its start ends in `_grant`.
            is_over = now >= self._phase_ends_at and not self._is_referee
        else:
            is_over = self.phase is not LeasePhase.LAPSED and now >= self._majority_until
        if is_over:
            self._enter(LeasePhase.LAPSED, now)

    def _voted_at(self, machine: Machine, now: float) -> float:
        """Return the last moment at which a machine is known to have been within reach."""
        return now if machine.is_own else self._contacts[machine].acked_at

    def _count_votes(self, now: float) -> None:
        """Extend the majority. A new address of a host does not take back its earlier acks."""
        latest_first = sorted(
            (self._voted_at(machine, now) for machine in self._contacts), reverse=True
        )
        deciding = latest_first[len(latest_first) // 2]  # the vote that makes more than half
        self._majority_until = max(self._majority_until, deciding + self.seconds)

    def _grant(self, now: float) -> bool:
        """Move towards ``HELD`` if there is a majority, and return whether that is reached now."""
        if self.phase is LeasePhase.HELD or now >= self._majority_until:
            return False
        # A referee that has restarted is a majority by itself, but the data is on the other hosts.
        # They keep trying to reach it, and get the length of a lease to do so.
        knows_no_other_host = self._is_referee and not self._roll_call.peers
        if knows_no_other_host and self.is_new(now):
            return False
        if self.phase is LeasePhase.LAPSED:
            self._enter(LeasePhase.RESTORING, now)
        if self.phase is LeasePhase.RESTORING and now < self._restored_at:
            return False
        self._enter(LeasePhase.HELD, now)
        return True

    def _witnesses(self, now: float) -> frozenset[str]:
        """Return one member of each listed host that responds."""
        return frozenset(
            contact.responder
            for contact in self._contacts.values()
            if contact.responder is not None and now < contact.acked_at + self.seconds
        )

    # -- pings and lookups ----------------------------------------------------------------

    def _ping_at(self, machine: Machine, contact: _Contact) -> float:
        # This member votes for its own host. It needs a neighbour only as a witness.
        needs_no_ack = machine.is_own and self.phase is LeasePhase.HELD
        if needs_no_ack or not contact.peers:
            return math.inf
        share = RETRY_SHARE if contact.is_awaited else RENEWAL_SHARE
        return contact.pinged_at + share * self.seconds

    def _ping_hosts(self, now: float) -> list[Member]:
        """Return the member that has responded last on each host, or others if it is silent."""
        pings: list[Member] = []
        for machine, contact in self._contacts.items():
            if now < self._ping_at(machine, contact):
                continue
            usual = [peer for peer in contact.peers if peer.name == contact.responder]
            if usual and not contact.is_awaited:
                pings += usual
            else:
                pings += self._draw(contact.peers)
            contact.pinged_at = now
        return pings

    def _draw(self, peers: Sequence[Member]) -> list[Member]:
        return self._rng.sample(peers, min(len(peers), RETRY_PINGS_MAX))

    def _lookup_at(self, entry: str, machine: Machine) -> float:
        """Return when an entry has to be looked up next. A missed renewal is reason enough."""
        age = self._advanced_at - self._voted_at(machine, self._advanced_at)
        is_silent = age > (RENEWAL_SHARE + RETRY_SHARE) * self.seconds
        return self._hosts.lookup_due_at(entry, is_silent=is_silent)

    def _start_lookups(self, now: float) -> list[str]:
        due = [
            entry
            for machine in self._contacts
            for entry in machine.entries
            if now >= self._lookup_at(entry, machine)
        ]
        for entry in due:
            self._hosts.start_lookup(entry)
        return due

    # -- reports --------------------------------------------------------------------------

    def silent_hosts(self, now: float) -> dict[str, str]:
        """Return each entry without a response within the lease, and a phrase that says why."""
        silent: dict[str, str] = {}
        for machine, contact in self._contacts.items():
            if now < self._voted_at(machine, now) + self.seconds:
                continue
            text = _TEXT_BY_RESOLUTION.get(machine.resolution, "does not respond")
            if machine.addresses and not contact.peers:
                text += f" (no member is active at {' or '.join(sorted(machine.addresses))})"
            silent |= dict.fromkeys(machine.entries, text)
        return silent

    def staffing(self, local: Member) -> Staffing:
        """Return the hosts that have an active member. A lease can outlast a majority of them."""
        hosts: list[Sequence[Member]] = []
        for machine, contact in self._contacts.items():
            if machine.is_own:
                hosts.append([local, *contact.peers])
            elif contact.peers:
                hosts.append(contact.peers)
        return Staffing(hosts, majority=len(self._contacts) // 2 + 1)

    def is_new(self, now: float) -> bool:
        """Return whether the hosts have not yet had the length of a lease to respond."""
        return now < self._started_at + self.seconds
