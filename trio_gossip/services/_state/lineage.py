"""Where a member's shared keys come from, and whether it has missed deletions that are forgotten.

Each message of a comparison starts with its sender's *lineage*, which has two parts:

* The *origin* identifies an installation. Each new store draws one, and the lowest prevails. It
  is tentative, and so higher than any other, until its members hold something of their own, and
  again if it turns up in a file while another is running.
* The *horizon* is the timestamp of the newest tombstone that was dropped.

A member that has neither reached a peer's horizon nor holds that tombstone has missed a deletion
that the peer cannot repeat. No clock is read to find that out. If both have the same origin, the
member withholds its old keys, and then sets aside those that the peer turns out to lack. It deletes
nothing, so a key comes back if any member that is in step has it.

A member adopts an origin or a horizon only together with all records of the peer that has it.
Otherwise, others would take a key that it has never had for a deleted one.
"""

from __future__ import annotations

import math
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.codec._services import LINEAGE_CAPABILITY, supports
from trio_gossip.services._state.records import RANDOM_BITS, first_generation
from trio_gossip.services._state.store import ignore
from trio_gossip.services._state.wire import Lineage, encode_lineage, split_lineage_untrusted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from trio_gossip.services._state.reconcile import Comparison
    from trio_gossip.services._state.records import Record
    from trio_gossip.services._state.shared import SharedStore
    from trio_gossip.services.base import Host

RETRY_SECONDS: Final = 1.0
"""Seconds between two comparisons of a member that has missed deletions, until one is complete."""

ORIGIN_PEERS: Final = 3
"""Number of peers with which a member compares after its origin has changed, to pass that on."""

LEAD_SECONDS: Final = 60.0
"""Seconds for which a cluster that is empty, or has no store, must have run before a store that it
does not know is reported. After a full stop, such members may simply have started first.
"""

TENTATIVE: Final = 1 << 62
"""The bit that marks a tentative origin."""

CONFIRM_SECONDS: Final = 1.0
"""Seconds after a peer has supplied a new store's first records, until its origin can become firm.
A neighbour passes records on before it has adopted their origin.
"""

UPGRADE_MS: Final = 3_600_000
"""Milliseconds for which an origin is not reported that was drawn for the file of an older build.
The hosts of one cluster each draw one, and take a moment to agree.
"""

GAPS_MAX: Final = 3
"""Maximum number of comparisons that are repeated before keys are set aside, because a value
changed while it was fetched.
"""

NAMED_MAX: Final = 20
"""Maximum number of shared keys that a warning names. It counts the others."""


class Saved(NamedTuple):
    """The lineage in a file. ``rank`` counts the origins that the file has given up."""

    rank: int = 0
    origin: int = 0
    horizon: int = 0


def _listed(keys: Sequence[str]) -> str:
    more = f" and {len(keys) - NAMED_MAX} more" if len(keys) > NAMED_MAX else ""
    return ", ".join(map(repr, sorted(keys)[:NAMED_MAX])) + more


def _has_agreed_origin(saved: Saved, now_ms: int) -> bool:
    """Return whether a file has an origin that the other files of its cluster have too."""
    age_ms = now_ms - (saved.origin % TENTATIVE >> RANDOM_BITS)
    return saved.origin > 0 and not (saved.origin & 1 and age_ms < UPGRADE_MS)


def _is_established(cluster: Lineage) -> bool:
    """Return whether running members are more than the first to start after a full stop."""
    return sum((cluster.origin > 0, not cluster.is_blank, cluster.seconds > LEAD_SECONDS)) >= 2


class LineageTracker:
    """The lineage of one member's shared keys.

    Args:
        host: The engine's interface.
        keys: The local replica.
        is_blank: Returns whether the member holds nothing that a store would keep.
        wake: Called when ``deadline`` has come closer.

    Attributes:
        origin: The origin, or 0 if no member that this one has met has a store.
        deadline: The engine time at which :meth:`take_due` has work.
        since: When the origin began to run, here or at a peer. The driver sets this at the start.
        changed: Called when the origin or the horizon was adopted.
    """

    def __init__(
        self, host: Host, keys: SharedStore, is_blank: Callable[[], bool], wake: Callable[[], None]
    ) -> None:
        self._host, self._keys, self._is_blank, self._wake = host, keys, is_blank, wake
        self.origin = self._rank = self._gaps = self._returns = 0
        self.deadline = math.inf
        self.changed: Callable[[], None] = ignore
        self.since = math.inf
        self._file_origin = 0
        """The origin of the file that this member started with, unless that was empty."""
        self._source_origin = 0
        """The origin of the peer that this member's old keys came from, if they came from one."""
        self._passed_origin: int | None = None
        """An origin of this member that a peer may have adopted."""
        self._reported_origin = 0
        self._missed: Lineage | None = None
        """The lineage of the member that has a horizon which this one has missed."""
        self._horizon_before = 0
        """This member's horizon when it found that out."""
        self._confirms_at = -math.inf
        self._due: dict[str, None] = {}
        self._told: dict[str, int] = {}
        """The horizon in the last response to each active member's comparison."""
        self._has_new_peer = self._has_heard_firm = False

    # -- the store ------------------------------------------------------------------------

    @property
    def saved(self) -> Saved:
        """Return what the file should keep."""
        return Saved(self._rank, self.origin, self._keys.horizon)

    def store_loaded(self, saved: Saved, now_ms: int) -> None:
        """Take the lineage of the file that was read before the start, or draw an origin."""
        self._rank, self.origin = saved.rank, saved.origin
        self._keys.horizon = max(self._keys.horizon, saved.horizon)
        if not saved.origin:  # the lowest bit marks a file that has data already
            drawn = first_generation(now_ms, self._host.rng) % TENTATIVE
            self.origin = TENTATIVE | (drawn & ~1) | (not self._is_blank())
            self.changed()
        self._confirm()
        if _has_agreed_origin(saved, now_ms) and not self._is_blank():
            self._file_origin = self.origin

    def store_read(
        self,
        records: list[Record],
        saved: Saved,
        now_ms: int,
        restore: Callable[[list[Record]], None],
    ) -> None:
        """Meet a file that was read after the start like a peer, and ``restore`` what it adds."""
        keys, mine = self._keys, self._own()
        is_kin = saved.origin and saved.origin % TENTATIVE == self.origin % TENTATIVE
        # A neighbour that has judged the file already may have saved its horizon there.
        records = [each for each in records if keys.aside.records.get(each.key) != each]
        restore(self._sift(records, saved.horizon) if is_kin else records)
        self._rank = saved.rank
        keys.horizon = max(keys.horizon, saved.horizon)
        if self._missed is not None and self._missed.horizon <= keys.horizon:
            self._missed = None
        if not self.origin:
            self.store_loaded(saved, now_ms)
        elif not is_kin and _has_agreed_origin(saved, now_ms) and _is_established(mine):
            if records or saved.origin < TENTATIVE:
                names = [each.key for each in records if each.is_live]
                self._report_foreign("this member's store", "this member", names)
            self._rank += 1
        elif self._prevails(saved.origin) and not is_kin:
            self.origin = saved.origin
        self._withhold()
        self._pass_on("")

    def _sift(self, records: list[Record], horizon: int) -> list[Record]:
        """Set aside the old keys of the file or of this member, whichever has missed deletions."""
        keys, in_file = self._keys, {each.key for each in records}
        deletions = {each.stamp for each in records if not each.is_live}
        aside: set[str] = set()
        if keys.has_missed(horizon):
            keys.withheld_below = horizon
            absent = [each for each in keys.items() if each.key not in in_file]
            aside = {each.key for each in absent if keys.set_aside(each)}
        elif horizon < keys.horizon and keys.horizon not in deletions and not keys.has_gaps:
            for each in records:
                is_absent = each.is_live and keys.slots.get(("", each.key)) is None
                if is_absent and each.stamp < keys.horizon and keys.aside.add(each):
                    aside.add(each.key)
                    keys.dropped(each)
        self._report_aside([*aside], "this member")
        return [each for each in records if each.key not in aside]

    def _confirm(self) -> None:
        """Make a tentative origin firm if this member has data, unless that may be another's."""
        may_be_foreign = self._has_heard_firm or self._host.now < self._confirms_at
        if self.origin > TENTATIVE and not may_be_foreign and not self._is_blank():
            self.origin -= TENTATIVE
            self.changed()

    def expect_records(self) -> None:
        """Handle a message that may bring the first records, ahead of the news of their origin."""
        if self.origin > TENTATIVE and self._is_blank():
            self._confirms_at = self._host.now + CONFIRM_SECONDS

    # -- messages -------------------------------------------------------------------------

    def is_understood_by(self, peer: str) -> bool:
        """Return whether a member reads lineages."""
        member = self._host.find(peer)
        return member is not None and supports(member, LINEAGE_CAPABILITY)

    def describe(self) -> Lineage:
        """Return the lineage to send. While catching up, that is the lineage that was missed."""
        keys = self._keys
        # A newcomer passes old keys on before it has adopted their origin, so it names that.
        is_relaying = self._source_origin and keys.has_old_records and not self.origin
        if is_relaying and not (self._missed or keys.horizon):
            return Lineage(self._source_origin, 0, source=self._host.name)
        return self._missed or self._own()

    def _own(self) -> Lineage:
        self._confirm()
        keys, seconds = self._keys, max(0.0, self._host.now - self.since)
        is_from_file = 0 < self._file_origin == self.origin % TENTATIVE
        horizon = 0 if keys.has_gaps else keys.horizon
        is_blank = self.origin > TENTATIVE or self._is_blank()
        return Lineage(self.origin, horizon, seconds, is_from_file, is_blank)

    def hear(self, peer: str, lineage: Lineage) -> None:
        """Handle a peer's lineage, before any record of the same message is read or sent."""
        keys, missed = self._keys, self._missed
        self._confirm()
        self.expect_records()
        self._has_heard_firm |= 0 < lineage.origin < TENTATIVE
        if not keys.has_old_records:
            self._source_origin = lineage.origin or self._source_origin
        if not lineage.source:
            self._compare_origins(peer, lineage)
        source = lineage.source or peer
        if keys.has_missed(lineage.horizon) and lineage.horizon > (missed.horizon if missed else 0):
            self._horizon_before = self._horizon_before if missed else keys.horizon
            self._missed = Lineage(lineage.origin, lineage.horizon, source=source)
            self._compare_with([])
        elif missed is not None and source == missed.source and lineage.horizon < missed.horizon:
            self._missed = None  # it has restarted, or has run out of room
        self._withhold()

    def admits(self, peer: str, theirs: Lineage, sent: Callable[[], Iterable[Record]]) -> bool:
        """Return whether to serve a request: not if it has keys that its sender would now withhold.

        Args:
            peer: The sender, which the response will tell this member's horizon.
            theirs: The lineage in the request.
            sent: Returns the records in the request.
        """
        keys, told = self._keys, self._told.get(peer, math.inf)
        if max(told, theirs.horizon) < keys.horizon and theirs.origin == self.origin:
            old = (each for each in sent() if each.is_live and each.stamp < keys.horizon)
            if any(keys.slots.get(("", each.key)) is None for each in old):
                return False
        if (member := self._host.find(peer)) is not None and member.is_active:
            self._told[peer] = self.describe().horizon
        return True

    def _withhold(self) -> None:
        missed = self._missed
        # Another installation has never had this member's keys, so it cannot have deleted them.
        is_kin = missed and missed.origin and missed.origin in (self.origin, self._source_origin)
        self._keys.withheld_below = missed.horizon if missed and is_kin else 0

    def _compare_origins(self, peer: str, theirs: Lineage) -> None:
        if theirs.origin == self.origin and self.origin:
            self.since = min(self.since, self._host.now - theirs.seconds)
        elif theirs.origin != self.origin:
            self._report_stranger(peer, self._own(), theirs)
        if self._prevails(theirs.origin):
            self._compare_with([peer])
        else:
            self._passed_origin = self.origin

    def _prevails(self, origin: int) -> bool:
        is_refused = origin == self._reported_origin and self.origin
        return 0 < origin < (self.origin or math.inf) and not is_refused

    def _report_stranger(self, peer: str, mine: Lineage, theirs: Lineage) -> None:
        """Warn if one of two origins came in a file, while the other was already running."""
        file, cluster = sorted((mine, theirs), key=lambda each: each.seconds)
        origin = file.origin % TENTATIVE
        if (
            not file.is_from_file
            or not _is_established(cluster)
            or origin in (self._reported_origin, cluster.origin)
        ):
            return
        self._reported_origin = origin
        if file is not mine:
            self._report_foreign(f"the store of {peer}", "this member", [])
            return
        self._report_foreign("this member's store", peer, [each.key for each in self._keys.items()])
        if cluster.origin:  # or the same file would pass for the cluster's own at the next deploy
            self.origin, self._rank = self.origin | TENTATIVE, self._rank + 1
            self._has_heard_firm = True
            self.changed()

    def _report_foreign(self, whose: str, other: str, names: Sequence[str]) -> None:
        keys = f" ({_listed(names)})" if names else ""
        self._host.bump("store_foreign")
        self._host.remark(
            "foreign store",
            f"{whose} was not written in the cluster that {other} is running: its shared keys"
            f"{keys} and its finished jobs now count there too; if the file was copied from"
            " another installation, check these keys, and the jobs that run only once",
        )

    # -- comparisons ----------------------------------------------------------------------

    def compared(self, peer: str, lineage: Lineage, comparison: Comparison) -> None:
        """Handle a comparison that has fetched all records of a peer, which is not catching up."""
        keys, missed = self._keys, self._missed
        keys.has_gaps &= not comparison.is_whole
        if missed is not None and lineage.horizon < missed.horizon:
            return
        if comparison.withheld and not comparison.is_whole and self._gaps < GAPS_MAX:
            self._gaps += 1
            return
        self._report_aside([each.key for each in comparison.withheld if keys.set_aside(each)], peer)
        self._gaps = 0
        self._missed = None
        self._withhold()
        before = self.origin, keys.horizon
        keys.horizon = max(keys.horizon, lineage.horizon)
        if self._prevails(lineage.origin):
            if self._passed_origin == self.origin:
                self._pass_on(peer)
            self.origin, self.since = lineage.origin, self._host.now - lineage.seconds
        if (self.origin, keys.horizon) != before:
            self.changed()

    def _pass_on(self, source: str) -> None:
        others = [m.name for m in self._host.members() if self._is_other(m.name, source)]
        self._compare_with(self._host.rng.sample(others, min(ORIGIN_PEERS, len(others))))

    def _report_aside(self, names: Sequence[str], peer: str) -> None:
        for _ in names:
            self._host.bump("state_set_aside")
        if names:
            self._host.remark(
                f"set aside {min(names)}",
                f"the store that these shared keys come from is older than the deletions that"
                f" {peer} remembers, so they may have been deleted, and are set aside:"
                f" {_listed(names)}; to bring them back, run `trio-gossip shared restore` on this"
                " host",
            )

    def _is_other(self, name: str, peer: str) -> bool:
        return name not in (self._host.name, peer) and self.is_understood_by(name)

    def learned(self, records: Sequence[Record], now_ms: int) -> None:
        """Warn of values that arrive although their deletion would be forgotten by now."""
        keys = self._keys
        horizon = self._horizon_before if self._missed else keys.horizon
        if keys.has_gaps or keys.clock.is_ahead(horizon, now_ms):
            return
        if names := [each.key for each in records if each.is_live and each.stamp < horizon]:
            for _ in names:
                self._host.bump("state_returned")
            self._returns += 1
            self._host.remark(
                f"returned {names[0]}" if self._returns < NAMED_MAX else "returned",
                "a member or a store that was away has brought shared keys that are older than the"
                f" deletions that this member remembers, and may have been deleted:"
                f" {_listed(names)}",
            )

    def counted(self, name: str, is_active: bool) -> None:
        """Handle a member that has become active or inactive."""
        self._has_new_peer |= is_active and name != self._host.name
        if is_active:
            self._returns = 0
        else:
            self._told.pop(name, None)

    def introduce(self, peer: str, is_comparing: Callable[[str], bool]) -> None:
        """Exchange lineages after a join, even if the records are equal.

        The oldest member is asked too, since the peer may be a neighbour or an older build.
        """
        if not self._has_new_peer:
            return
        self._has_new_peer, host = False, self._host
        others = (each for each in host.members() if self._is_other(each.name, ""))
        oldest = min(others, key=lambda each: each.life, default=None)
        for name in dict.fromkeys([peer, oldest.name if oldest else peer]):
            if self.is_understood_by(name) and not is_comparing(name):
                with suppress(LocalProtocolError):  # it is gone, or too many requests are out
                    host.request(name, encode_lineage(self.describe()), partial(self._read, name))

    def _read(self, peer: str, response: bytes | Exception) -> None:
        with suppress(DecodeError):
            if isinstance(response, bytes) and (lineage := split_lineage_untrusted(response)[0]):
                self.hear(peer, lineage)

    def _compare_with(self, peers: Iterable[str]) -> None:
        self._due.update(dict.fromkeys(peers))
        self.deadline = min(self.deadline, self._host.now)
        self._wake()

    def take_due(self) -> list[str]:
        """Return the members to compare with now."""
        due, self._due, self.deadline = self._due, {}, math.inf
        if self._missed is not None:
            member = self._host.find(self._missed.source)
            if member is not None and member.is_active:
                due[member.name], self.deadline = None, self._host.now + RETRY_SECONDS
            else:  # new members would lack the withheld keys for as long as it stays away
                self._missed = None
                self._withhold()
        return list(due)
