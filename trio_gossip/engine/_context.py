"""What the parts of one engine share: settings, table, queue, time of the turn."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._model.events import ContactLost, ContactRegained
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import MemberState
from trio_gossip._util.histogram import Durations
from trio_gossip._util.lru import LRUDict
from trio_gossip.codec import NativeCodec, traits_of
from trio_gossip.codec._native.fields import cluster_mark
from trio_gossip.codec.messages import Alive, Dead, Suspect
from trio_gossip.engine._queue.lanes import BroadcastQueue
from trio_gossip.engine._queue.pace import pace_for
from trio_gossip.engine._turn.health import Awareness, Guard, Losses, Paths
from trio_gossip.engine._turn.outbox import Outbox
from trio_gossip.engine._turn.rtt import RoundTrips
from trio_gossip.engine._turn.statistics import Counters
from trio_gossip.engine._turn.timers import Timers
from trio_gossip.engine.membership._digest import DigestlessTally
from trio_gossip.engine.membership._records import claim_of
from trio_gossip.engine.membership._ring import Successors
from trio_gossip.engine.membership._table import Membership
from trio_gossip.services._changelog import Changes

if TYPE_CHECKING:
    import random
    from collections.abc import Collection, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.config.settings import Config
    from trio_gossip._model.members import Member
    from trio_gossip.codec import Codec
    from trio_gossip.codec.messages import Claim, Message
    from trio_gossip.engine.membership._table import Entry

ANSWERS_MAX: Final = 8
"""Answers and refutations that one packet or one slice of a table may cause; a good packet causes
one or two. News rides along with the first alone."""


LIFELINE_PAUSE: Final = 0.25
"""Seconds between two looks at who is next, while members come and go or a lifeline is missing: so
long a member has to be next before it is dialled."""

SOURCE_ALIASES_MAX: Final = 4096
"""Addresses from which members speak without being reached there. Beyond it the one not heard for
longest is forgotten: until its next answer that member is treated like a stranger."""

DIRECT_NOTIFY_MAX: Final = 32
"""Members that hear directly that a process has ended, beside the gossip: one step for all."""


class Context:
    """Shared by the parts of an engine, owned by it; nothing outside sees it.

    Attributes:
        now: engine time of the present turn.
        epoch: under which this life numbers its broadcasts: its first incarnation, or the one
            with which it outbid a former life that had come further.
        me: this member's own row, the same object for good, also found in ``table``.
        gossip_not_before: engine time of the next round of gossip, should there be news.
        eager_not_before: engine time until which news waits for rounds.
        source: where the sender of the present packet is reached, None in other turns.
        heard_at: from where that packet came.
        changes: records that exchanges which only push have to bring.
        answers: reactions (answers, own announcements) that the present turn may still make.
        has_answered: whether the present turn has answered a member, with news on board.
        allowance: bytes that the source of the present packet may still get, if a stranger.
        leaving: from the call of leave until a new join.
        traits: what the wire can say.
        voices: from where members speak that are reached elsewhere, and where that is.
        is_twin: others said that this name is another process's, and nobody has probed us since.
    """

    __slots__ = (
        "allowance",
        "answer_times",
        "answers",
        "awareness",
        "changes",
        "cluster",
        "codec",
        "config",
        "counters",
        "eager_not_before",
        "epoch",
        "gossip_not_before",
        "guard",
        "has_answered",
        "is_duplicate",
        "leaving",
        "losses",
        "me",
        "now",
        "outbox",
        "packet_limit",
        "paths",
        "queue",
        "raw_source",
        "rng",
        "round_trips",
        "sealed_peer",
        "source",
        "source_aliases",
        "successors",
        "table",
        "timers",
        "traits",
    )

    me: Entry
    source: Address | None
    raw_source: Address | None

    def __init__(
        self,
        config: Config,
        me: Member,
        codec: Codec,
        rng: random.Random,
        packet_limit: int,
        *,
        table: Membership | None = None,
    ) -> None:
        self.config = config
        self.codec = codec
        self.traits = traits_of(codec)
        self.rng = rng
        self.packet_limit = packet_limit
        self.now = 0.0
        self.epoch = me.incarnation
        self.leaving = False
        self.is_duplicate = False
        self.allowance = 0
        self.cluster = cluster_mark(config.cluster)
        self.answers = ANSWERS_MAX
        self.has_answered = False
        self.gossip_not_before = 0.0
        self.eager_not_before = 0.0
        self.source = None
        self.sealed_peer: Address | None = None
        self.raw_source = None
        self.source_aliases: LRUDict[Address, Address] = LRUDict()
        self.table = Membership() if table is None else table
        if not self.traits.has_services:  # nor are tables compared there
            self.table.tally = DigestlessTally()
        self.timers = Timers()
        self.counters = Counters()
        self.changes: Changes[str] = Changes(config.members_max)
        self.losses = Losses()
        self.paths = Paths()
        self.awareness = Awareness(config.awareness_max)
        self.guard = Guard(config, self._notify_contact)
        self.round_trips = RoundTrips(config)
        self.answer_times = Durations()
        self.queue = BroadcastQueue(
            pace=pace_for(config, 1),
            members_max=config.members_max,
            user_max=config.broadcast_queue_max,
            user_share=config.broadcast_share,
            news_share=config.state_share,
            increment=self.counters.increment,
        )
        self.successors = Successors(self.table, config.name)
        self.outbox = Outbox(codec, self.queue, self.counters, packet_limit, self.paths)
        self.me = self.table.adopt(me, now=0.0, rng=rng)
        self.members_changed()

    def _notify_contact(self, is_lost: bool) -> None:
        self.outbox.notify(ContactLost() if is_lost else ContactRegained())

    @property
    def name(self) -> str:
        """This member's name."""
        return self.config.name

    def adopt_cluster(self, cluster: bytes, peer: str) -> None:
        """Take the name of a cluster for ours, if we have none: else this member would lead into
        each other what must stay apart.
        """
        if not any(cluster) or any(self.cluster):
            return
        self.cluster = cluster
        if isinstance(self.codec, NativeCodec):
            self.codec.belong(cluster)
        self.outbox.remark(
            "name of the cluster", f"this member belongs to the cluster of {peer} from now on"
        )

    @property
    def cluster_phrase(self) -> str:
        """Our cluster, as a person calls it."""
        name = self.config.cluster
        return f"the cluster {name!r}" if name else "the cluster that it met first"

    def log_mismatch(self, reason: str, peer: Address) -> None:
        """Say in the log why this node and a peer will never understand each other."""
        if reason == "sealed":
            self.sealed_peer = peer
            text = (
                f"{peer} encrypts its traffic or has a label, and this member has no keys or label"
                " for it: give it those of the cluster (keyring= and label=, or an"
                " EncryptedTransport with the same format)"
            )
            self.outbox.remark(reason, text)
        elif reason == "cluster":
            text = f"dropping traffic from {peer}: it does not belong to {self.cluster_phrase}"
            self.outbox.remark(reason, text)

    def members_changed(self) -> None:
        """Apply the number of active members to what depends on it."""
        self._set_pace()
        if self.table.active > 1 and ("lifelines", 0) not in self.timers:
            self.timers.set(("lifelines", 0), self.now + LIFELINE_PAUSE)  # others may be next now
        if self.queue:
            self.wake_gossip()  # there may be somebody to tell now

    def record_probe(self, *, lost: bool) -> None:
        """A direct probe was answered in time or not: where much is lost, more is told."""
        if self.losses.record(lost=lost):
            self._set_pace()

    def effective_evidence(self, evidence: Evidence) -> Evidence:
        """What a finding counts for: mere silence, if the word of kernels is not taken."""
        return evidence if self.config.kernel_evidence else Evidence.SILENT

    def _set_pace(self) -> None:
        self.queue.pace = pace_for(self.config, self.table.active, lossy=self.losses.is_lossy)

    def enqueue_broadcast(self, claim: Claim) -> None:
        """Queue news of a member for everybody; it replaces queued older news of that member."""
        if self.guard.isolated and type(claim) is not Alive and not _is_leave(claim):
            # If this member hears nobody, it reports no silence of others: the fault is its own.
            self.counters.increment("gossip_withheld")
            return
        data = self.codec.encode(claim)
        if not self.outbox.fits(data):
            self.counters.increment("message_too_large")  # another member has a larger packet limit
            return
        is_pushed = self.config.exchange == "push"
        if is_pushed and not self.changes.record(claim.name, self.table.active):
            self.counters.increment("changes_dropped")
        lane = self.queue.membership
        subject = claim.name if type(claim) is Alive else None
        # A verdict does not replace the accusation that it rests on: a member that has not heard of
        # that one would not know why.
        accusation = (claim.name, "accusation")
        if type(claim) is Suspect:
            lane.discard(claim.name)
        elif type(claim) is Alive or _is_leave(claim):
            lane.discard(accusation)
        key = accusation if type(claim) is Suspect else claim.name
        lane.put(key, data, subject, self.sender_name())
        self.wake_gossip()

    def skip_eager_copies(self, name: str) -> None:
        """The member that found out how another ended tells so many others itself. If that is
        everybody, only the later copies are left to gossip, for those that were deaf for that
        moment.
        """
        if self.table.active <= DIRECT_NOTIFY_MAX + 1:
            for key in (name, (name, "accusation")):
                self.queue.membership.cool(key, self.queue.pace.eager, self.now)

    def sender_name(self) -> str | None:
        """The member from which the present packet came."""
        return None if self.source is None else self.table.name_at(self.source)

    def wake_gossip(self) -> None:
        """Have the queue served: hot news after a moment in which more may come, and the rest in
        rounds, at once when the last one is long ago.
        """
        timers = self.timers
        soon = self.now + self.config.eager_coalesce
        if self.queue.pace.eager and timers.deadline(("flush", 0)) > soon:
            timers.set(("flush", 0), soon)  # one that waits for a token may find another kind now
        if ("gossip", 0) not in timers:
            wait = self.queue.pace.interval if self.queue.pace.eager else 0.0
            timers.set(("gossip", 0), max(self.now + wait, self.gossip_not_before))

    def advertised_address(self, source: Address) -> Address:
        """Where the member is reached whose packets come from ``source``: a host with several
        addresses, or behind a translation, may speak from another one. Everything else knows
        members by the address that they tell.
        """
        home = self.source_aliases.get(source) if self.source_aliases else None
        if home is None or self.table.knows_address(source) or not self.table.knows_address(home):
            return source
        return home

    def learn_source(self, source: Address, asked: Address) -> Address:
        """An answer has come to a question that only the member at ``asked`` was given. So that is
        who speaks from ``source``: a stranger would have to guess the number.
        """
        table = self.table
        if asked == source or table.knows_address(source) or not table.knows_address(asked):
            return source
        self.source_aliases.put(source, asked, SOURCE_ALIASES_MAX)
        return asked

    def sends_from(self, member: Member, host: str) -> bool:
        """True when a member is reached at this host, or has answered from it."""
        if member.address.host == host:
            return True
        return any(
            source.host == host and home == member.address
            for source, home in self.source_aliases.items()
        )

    def sole_member_at(self, host: str) -> str:
        """The name of the one other active member at a host; empty if there are none or more."""
        here = [
            entry.member.name
            for entry in self.table
            if entry.member.is_active and entry.member.address.host == host and entry is not self.me
        ]
        return here[0] if len(here) == 1 else ""

    def is_remote(self, where: Address) -> bool:
        """Whether another host is there: on our own, no firewall is between."""
        return where.host != self.me.member.address.host

    def is_peer(self, name: str, source: Address) -> bool:
        """True when ``source`` is where another active member of this name lives, and we stay."""
        entry = self.table.get(name)
        return (
            entry is not None
            and entry is not self.me
            and not self.leaving
            and entry.member.is_active
            and entry.member.address == source
        )

    def reply(
        self,
        source: Address,
        peer_name: str | None,
        message: Message,
        also: Sequence[Message] = (),
    ) -> None:
        """Send one message back to where the present packet came from, and to a known member what
        is to go along.

        All answers to one packet together have no more bytes than came, unless a known member
        lives there: a forged source must not turn us into an amplifier.
        """
        if not self.spend_answer():
            return
        if self.table.knows_address(source):
            # News ride along once: a packet of a hundred pings is no way to fetch a megabyte.
            first, self.has_answered = not self.has_answered, True
            if also:
                self.outbox.packets(source, peer_name, [message, *also])
            else:
                self.outbox.packet(source, peer_name, message, piggyback=first)
        elif self.spend_allowance(message):
            self.outbox.packet(source, peer_name, message, piggyback=False)

    def spend_answer(self) -> bool:
        """Count one reaction to the present turn's input; False when there were enough."""
        if not self.answers:
            self.counters.increment("answer_withheld")
            return False
        self.answers -= 1
        return True

    def spend_allowance(self, message: Message) -> bool:
        """Take the size of a packet with ``message`` from what a stranger may still get."""
        size = len(self.codec.pack([self.codec.encode(message)]))
        if size > self.allowance:
            self.counters.increment("answer_withheld")
            return False
        self.allowance -= size
        return True

    def own_claim(self) -> Alive:
        """The alive message that this member says of itself."""
        return claim_of(self.me.member)

    def peers(
        self, count: int, *, besides: Member | None = None, after: Collection[str] = ()
    ) -> list[Entry]:
        """Random alive members, without this one, ``besides`` and aliases of their addresses.

        Two names at one address are one helper, not two, and an alias of the target ``besides`` is
        none, nor is one whose datagrams do not get here: nobody would hear what it finds.
        Those named in ``after``, and their aliases, only come where there are no others.
        """
        mine = self.me.member.address
        theirs = None if besides is None else besides.address
        taken = {mine, theirs}
        for name in after:
            entry = self.table.get(name)
            if entry is not None:
                taken.add(entry.member.address)

        def wanted(entry: Entry) -> bool:
            member = entry.member
            if member.state is not MemberState.ALIVE or member.address in taken:
                return False
            if besides is not None and self.paths.lacks_datagrams(member.name):
                return False
            taken.add(member.address)
            return True

        picked = self.table.pick(count, wanted, self.rng)
        if not picked and after:
            return self.peers(count, besides=besides)
        return picked


def _is_leave(claim: Claim) -> bool:
    return type(claim) is Dead and claim.is_goodbye
