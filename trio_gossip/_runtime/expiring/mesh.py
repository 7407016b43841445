"""The replication of expiring maps: connections to all peers, timers and readiness.

Nothing runs until this member holds a record, or meets a peer that does. From then on it holds all
maps, whether or not its program uses them, and says so in its entry of the membership table. So a
new member learns with its join that it has keys to wait for.
"""

from __future__ import annotations

import math
import threading
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.events import MemberFailed, MemberJoined
from trio_gossip._runtime.host import Feature
from trio_gossip._runtime.pump import Pump
from trio_gossip._runtime.readiness import Hold
from trio_gossip.codec._services import (
    EXPIRING_CAPABILITY,
    EXPIRING_IN_USE,
    EXPIRING_SERVICE,
    supports,
)
from trio_gossip.engine.outputs import Remark
from trio_gossip.services._expiring.channels import Receiver, Report, Sender, take_batch
from trio_gossip.services._expiring.intake import Intake
from trio_gossip.services._expiring.replica import Changed, Replica
from trio_gossip.services._state.catch_up import PATIENCE_SECONDS, STALL_SECONDS
from trio_gossip.services._state.lineage import list_keys
from trio_gossip.services._state.store import ignore

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.events import MemberEvent
    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import Host
    from trio_gossip._runtime.readiness import Readiness

TICK_SECONDS: Final = 0.1
"""Seconds by which watchers may learn late of an expiry, which saves wake-ups."""

STEP_SECONDS: Final = 0.01
"""Seconds between two steps while many keys expire at once, which leaves time for other work."""

REDIAL_SECONDS: Final = (0.01, 1.0)
"""The first and the longest pause before a connection for expiring maps is opened again."""


class Mesh(Feature):
    """The feature that keeps a member's replica in step with those of its peers.

    Attributes:
        senders: The connection to each active peer that can hold the maps, open or not.
        progress: Woken when a connection has made progress, or has ended.
        incapable: The active peers that cannot hold the maps, while these are in use.
        is_stored: Returns whether a working store keeps the maps.
    """

    capabilities = EXPIRING_CAPABILITY

    def __init__(
        self,
        host: Host,
        wall: Callable[[], float],
        readiness: Readiness,
        changed: Callable[[Changed], None],
    ) -> None:
        self._host = host
        self._wall = wall
        self._readiness = readiness
        self._changed = changed
        skew_ms = int(1000 * host.config.state_clock_skew)
        self.replica = Replica(host.config.name, skew_ms, threading.RLock(), host.bump)
        self.senders: dict[str, Sender] = {}
        self.progress = trio.lowlevel.ParkingLot()
        self.incapable: set[str] = set()
        self.is_stored: Callable[[], bool] = bool
        self._intake = Intake(host.bump)
        self._dialled: dict[str, tuple[Member, trio.CancelScope]] = {}
        self._is_used = False
        self._marks = 0
        self._late_mark = 0
        self._late_until = -math.inf
        self._missed: set[str] = set()
        """The peers that failed while this member was waiting for the keys."""
        self._eldest = math.inf
        self._behind_at = math.inf
        self._due_ms = math.inf
        self._sleep = trio.CancelScope()

    def wall_ms(self) -> float:
        """Return the wall time in milliseconds."""
        return 1000.0 * self._wall()

    def report(self) -> Report:
        """Return what this member says about itself."""
        holds = self._readiness
        behind = Report.BEHIND * (Hold.EXPIRING in holds or Hold.JOINING in holds)
        leaving = Report.LEAVING * (Hold.LEAVING in holds)
        return Report(behind | leaving | Report.STORED * self.is_stored())

    def wrong_clocks(self) -> list[str]:
        """Return the peers whose clocks differ from this member's. Any thread may call this."""
        return sorted(name for name, it in self._intake.receivers.copy().items() if it.is_skewed)

    def push(self) -> None:
        """Send the new local writes, and pass all changes on to the watchers."""
        written, changed = self.replica.take_changes()
        if written:
            self.start()
            rows = iter(written.values())
            while batch := take_batch(rows):
                for sender in self.senders.values():
                    sender.push(batch)
        self._changed(changed)
        if self.replica.due_ms < self._due_ms:
            self._sleep.cancel()

    def mark(self) -> int:
        """Return a number that each peer acknowledges once it has the writes made so far."""
        self.push()
        self._check_peers()
        self._marks += 1
        for sender in self.senders.values():
            sender.mark(self._marks)
        return self._marks

    def offer(self) -> int:
        """Return a number that each peer acknowledges once it has all records of this member."""
        for sender in self.senders.values():
            sender.offer()
        return self.mark()

    def loaded(self) -> None:
        """Handle rows from the store. If it is read late, peers may be waiting for them."""
        self.start()
        if Hold.STORE in self._readiness:
            self._late_mark, self._late_until = self.offer(), trio.current_time() + PATIENCE_SECONDS

    def is_passing_on(self) -> bool:
        """Return whether a peer still lacks the rows of a store that has just been read late."""
        is_recent = self._host.engine.time < self._late_until
        return is_recent and any(each.acked < self._late_mark for each in self.senders.values())

    # -- timers and readiness -------------------------------------------------------------

    def start(self) -> None:
        """Start to replicate, unless that has happened."""
        if not (self._is_used or self._host.stopped):
            self._is_used = True
            self._host.nursery.start_soon(self._run)
            for member in self._host.engine.members():
                self._follow(member.name)

    async def _run(self) -> None:
        host = self._host
        replica = self.replica
        host.turn(host.engine.add_capability, EXPIRING_IN_USE)
        while True:
            replica.collect(self.wall_ms())
            self.push()
            self._check_peers()
            self._due_ms = replica.due_ms
            left = (self._due_ms - self.wall_ms()) / 1000
            seconds = max(left, TICK_SECONDS) if left > 0 else STEP_SECONDS
            with trio.move_on_at(trio.current_time() + seconds) as self._sleep:
                self.advance()
                await trio.sleep_forever()

    def _check_peers(self) -> None:
        for name in sorted(self.incapable):  # no event tells of capabilities that arrive late
            self._follow(name)
        if self.incapable:
            text = "these members cannot hold expiring keys until they are upgraded to 0.7"
            self._remark("expiring peers", text, sorted(self.incapable))
        if names := self.wrong_clocks():
            text = "keys expire at the wrong time, because this host's clock differs from that of"
            self._remark("expiring clocks", text, names)

    def _remark(self, topic: str, text: str, names: list[str]) -> None:
        self._host.remark(Remark(topic, f"{text}: {list_keys(names)}"))

    def advance(self) -> None:
        """Start the next comparison, and end the wait for the keys if they have arrived."""
        now = trio.current_time()
        deadline = self._intake.advance(now)
        if Hold.EXPIRING in self._readiness:
            deadline = min(deadline, now + STALL_SECONDS)
            if not (awaited := self._intake.awaited(self.senders, now)):
                self._end_wait()
            elif now >= self._behind_at + PATIENCE_SECONDS:
                text = "not ready until these members have connected and sent the expiring keys"
                self._remark("expiring wait", text, awaited)
        self._sleep.deadline = min(self._sleep.deadline, deadline)
        self.progress.unpark_all()

    def _end_wait(self) -> None:
        if self._intake.is_supplied:
            self._missed.clear()
        elif self._missed:  # they may be gone for good, and then waiting would never end
            text = "continuing without all expiring keys, because these members have failed"
            self._remark("expiring missed", text, sorted(self._missed))
        self._readiness.set(Hold.EXPIRING, None)

    @property
    def _is_starting(self) -> bool:
        return any(hold in self._readiness for hold in (Hold.JOINING, Hold.STORE, Hold.STATE))

    def _fall_behind(self) -> None:
        self._behind_at = trio.current_time()
        self._intake.doubt()  # the peers that have delivered may lack the same keys
        self._readiness.set(Hold.EXPIRING, "this member is fetching the expiring keys")
        self.start()
        self._sleep.cancel()

    async def wait_caught_up(self) -> None:
        """Wait until this member has the keys of its peers, or has stopped."""
        while Hold.EXPIRING in self._readiness and not self._host.stopped:
            await self.progress.park()

    def member_changed(self, event: MemberEvent) -> None:
        """Wait for the keys of a cluster that this member is new to, and follow its peers."""
        member = event.member
        me = self._host.engine.local
        if supports(member, EXPIRING_IN_USE) and member.is_active and member.name != me.name:
            # A member that serves requests must not stop for each newcomer.
            is_news = not self._is_used or member.life < min(self._eldest, me.life)
            is_news |= member.name in self._missed
            self._missed.discard(member.name)
            self._eldest = min(self._eldest, member.life)
            if self._is_starting or (is_news and isinstance(event, MemberJoined)):
                self._fall_behind()
        elif isinstance(event, MemberFailed) and Hold.EXPIRING in self._readiness:
            self._missed.add(member.name)
        if self._is_used:
            self._follow(member.name)
            self._sleep.cancel()

    def contact_changed(self) -> None:
        """Fetch what was written while this member was isolated."""
        self.progress.unpark_all()
        if self._is_used and not self._host.engine.is_isolated:
            self._fall_behind()

    def wake(self) -> None:
        """Wake the waiting calls."""
        self.progress.unpark_all()

    end = wake

    # -- connections ----------------------------------------------------------------------

    def _follow(self, name: str) -> None:
        """Keep a connection to the current process of a peer, for as long as it is active."""
        host = self._host
        member = self._host.engine.member(name)
        member = member if member and member.is_active and name != host.config.name else None
        self.incapable.discard(name)
        if name in self._dialled:
            known, scope = self._dialled[name]
            if member and (member.life, member.address) == (known.life, known.address):
                return
            scope.cancel()
            del self._dialled[name]
            self.senders.pop(name).close()
            if receiver := self._intake.receivers.pop(name, None):
                receiver.close()
            self._intake.doubt()  # its last writes may have reached only some members
        if member and not supports(member, EXPIRING_CAPABILITY):
            self.incapable.add(name)
        elif member and not host.stopped:
            self._dialled[name] = member, (scope := trio.CancelScope())
            host.nursery.start_soon(self._dial, member, self._new_sender(name), scope)

    def _new_sender(self, name: str) -> Sender:
        sender = self.senders[name] = Sender(self, name)
        sender.mark(self._marks)
        return sender

    async def _dial(self, member: Member, sender: Sender, scope: trio.CancelScope) -> None:
        host = self._host
        (pause, longest) = REDIAL_SECONDS
        with scope:
            while True:
                pump = Pump(sender)
                seconds = host.config.stream_timeout
                sender.on_close = pump.scope.cancel
                with pump.scope:
                    await pump.dial(host, member, EXPIRING_SERVICE, ignore, seconds=seconds)
                if scope.cancel_called:  # the name may belong to a new process by now
                    return
                pause = REDIAL_SECONDS[0] if sender.acked >= 0 else min(2 * pause, longest)
                sender = self._new_sender(member.name)
                await trio.sleep(pause)

    async def serve(self, source: str, stream: trio.abc.Stream) -> None:
        """Receive a peer's keys on a stream that it has opened."""
        if self._is_starting and not self._is_used:
            self._fall_behind()
        self.start()
        receivers = self._intake.receivers
        receiver = Receiver(self, source)
        if source in receivers:
            receivers[source].close()
        receivers[source], pump = receiver, Pump(receiver)
        receiver.on_close = pump.scope.cancel
        receiver.acknowledge()
        self.advance()
        with pump.scope:
            await pump.run(stream, b"", self._host.config.floor_stalled)
        receiver.close()
        if receiver.is_comparing:
            self._host.bump("expiring_comparison_failed")
        if receivers.get(source) is receiver:
            del receivers[source]
        self.advance()
