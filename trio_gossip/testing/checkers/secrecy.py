"""What a sealed cluster keeps from strangers, and how its keys change."""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.codec import DecodeError
from trio_gossip.codec._native.frames import FrameDecoder
from trio_gossip.services._keys.report import KeyChangeError, KeyReport
from trio_gossip.testing.checkers.base import Checker
from trio_gossip.testing.checkers.inside import all_lives, is_well_formed

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip.engine import Complete
    from trio_gossip.testing.simulation.process import Process

DATAGRAMS_MAX: Final = 65_536
"""Datagrams that were sent and are remembered; the oldest goes, and proves nothing any more."""

TELLING_BYTES: Final = 8
"""A packet of fewer bytes may by chance be found in a sealed one."""

_HEADER_BYTES: Final = 19
_HELLO: Final = 0xE1
_NOTICE: Final = 0xE5
_DATAGRAMS: Final = frozenset((_HELLO, 0xE2, 0xE3, 0xE4, _NOTICE))
_RECORD: Final = 0x00
_PREFACES: Final = frozenset((0xE8, 0xE9))
_STREAMS: Final = _PREFACES | {_RECORD, 0xEA}


class NothingInClear(Checker):
    """On the links of a sealed cluster there is nothing but its sealed format: no datagram that the
    codec can read or that holds a packet as its sender made it, no frame that it can read.
    """

    def begin(self) -> None:
        self._last: tuple[Process, bytes] | None = None

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        self._last = (process, data)

    def carried(self, process: Process, data: bytes, address: Address) -> None:
        last = self._last
        if data[0] not in _DATAGRAMS or is_well_formed(data):
            self.wrong(f"{process.name} sent a datagram that is not sealed: {data[:40]!r}")
        elif last is not None and last[0] is process and _holds(data, last[1]):
            self.wrong(f"{process.name} sent a packet in the clear within a datagram")
        else:
            self.ok()

    def streamed(self, process: Process, data: bytes, peer: Process) -> None:
        if data[0] not in _STREAMS or _is_frame(data):
            self.wrong(f"{process.name} wrote to a stream what is not sealed: {data[:40]!r}")
        else:
            self.ok()


def _holds(sealed: bytes, packet: bytes) -> bool:
    return len(packet) >= TELLING_BYTES and packet in sealed


def _is_frame(data: bytes) -> bool:
    try:
        return bool(FrameDecoder().feed_untrusted(data))
    except DecodeError:
        return False


class NoncesOnce(Checker):
    """No pair of key and nonce comes twice, for with AES-GCM that gives everything away. The keys
    of a sender follow from its boot id, so no two lives may have the same one, and the numbers
    of a life only ever rise. Those of a stream follow from the random parts of its prefaces, of
    which none may come twice.
    """

    def begin(self) -> None:
        self._highest: dict[Process, int] = {}
        self._boots: dict[bytes, Process] = {}
        self._randoms: set[bytes] = set()

    def carried(self, process: Process, data: bytes, address: Address) -> None:
        if data[0] == _NOTICE:
            return  # in the clear, and believed for nothing
        number = int.from_bytes(data[13:_HEADER_BYTES], "big")
        before = self._highest.get(process, -1)
        self._highest[process] = max(number, before)
        if number <= before:
            self.wrong(f"{process.name} sealed number {number} after {before}")
        elif data[0] == _HELLO and self._boots.setdefault(data[5:13], process) is not process:
            self.wrong(f"{process.name} has the boot id of another life")
        else:
            self.ok()

    def streamed(self, process: Process, data: bytes, peer: Process) -> None:
        if data[0] not in _PREFACES:
            return
        random = data[5:21]
        if len(random) < 16 or random in self._randoms:
            self.wrong(f"{process.name} began a stream with a random part that was there before")
        else:
            self.ok()
        self._randoms.add(random)


class AcceptedOnce(Checker):
    """What a member takes for good was sealed by a member, and nothing is taken twice, by nobody:
    not what the network repeats, nor what a stranger recorded and plays again, there or elsewhere.
    The last 65,536 datagrams are remembered.
    """

    def begin(self) -> None:
        self._accepted: dict[bytes, bool] = {}
        self._forgotten = False

    def carried(self, process: Process, data: bytes, address: Address) -> None:
        self._accepted[data] = False
        if len(self._accepted) > DATAGRAMS_MAX:
            del self._accepted[next(iter(self._accepted))]
            self._forgotten = True

    def opened(
        self, process: Process, data: bytes, source: Address, packets: Sequence[bytes]
    ) -> None:
        if not packets:
            return
        before = self._accepted.get(data)
        if before:
            self.wrong(f"{process.name} took a datagram from {source} that was taken before")
        elif before is None and not self._forgotten:
            self.wrong(f"{process.name} took a datagram from {source} that nobody sealed")
        else:
            self.ok()
        self._accepted[data] = True


class KeysChanged(Checker):
    """What the report of a change of keys says of a member is true of its ring when the report is
    there; and a member that is said to have made the change has the new key after ``install``,
    seals with it after ``use``, and has the old one no more after ``remove``. Of a refused change
    the report says what was there before, so nothing has changed.

    A member that has restarted since the change began is not judged: its former life may have
    answered, with the keys of another file, and the report waits half a minute for the last of all.

    Nor are answers compared with rings when another operator was at work in that time: each member
    is free for the next change as soon as it has made this one, or was told that it is refused,
    while the report waits for one that never answers. What was refused has not happened even then.
    That is not said of ``remove``: another operator may mean the same old key.
    """

    def begin(self) -> None:
        self._lives: dict[str, int] = {}
        self._ends: dict[tuple[Process, int], float] = {}
        """When each command ended."""

    def started(self, process: Process) -> None:
        self._lives[process.name] = self._lives.get(process.name, 0) + 1

    def completed(self, process: Process, complete: Complete) -> None:
        asked = process.key_tokens.get(complete.token)
        if asked is None:
            return
        self._ends[process, complete.token] = self.simulation.now
        error, report = complete.error, complete.result
        alone = not self._others_changed(process, asked)
        if isinstance(error, KeyChangeError):
            self._compare(error.report, asked, alone=alone, refused=error.refused)
        elif isinstance(report, KeyReport):
            self._compare(report, asked, alone=alone)

    def _others_changed(self, operator: Process, since: float) -> bool:
        """True when a command of another process was under way at some moment since then, or when
        what one that is gone had asked for could still arrive.
        """
        for process in all_lives(self.simulation):
            gone_at = process.ended_at + process.config.stream_timeout
            if process is not operator and any(
                self._ends.get((process, token), gone_at) >= since for token in process.key_tokens
            ):
                return True
        return False

    def _compare(
        self, report: KeyReport, asked: float, *, alone: bool, refused: bool = False
    ) -> None:
        for name, answer in report.answers.items():
            if not answer.keys:
                continue  # it did not answer
            changed = not refused and report.operation != "list"
            if changed and answer.ok and not _is_done(report, answer.keys):
                self.wrong(f"{name} says {report.operation} is done, and has {answer.keys}")
                continue
            process = self.simulation.processes.get(name)
            if process is None or process.seal is None:
                continue
            if self._lives.get(name, 1) > 1 and process.started_at > asked:
                continue
            ring = process.seal.key_ids
            if ring == answer.keys:
                self.ok()
            elif alone:
                self.wrong(f"{name} said {answer.keys}, and has {ring}")
            elif refused and report.operation != "remove" and _is_done(report, ring):
                self.wrong(f"{name} has {ring}, though {report.operation} was refused")


def _is_done(report: KeyReport, ring: tuple[str, ...]) -> bool:
    if report.operation == "install":
        return report.key in ring
    if report.operation == "use":
        return report.key == ring[0]
    return report.key not in ring


class KeysShared(Checker):
    """When all is over and the members agree on who is there, each can open what any other seals:
    also those that were away while the keys were changed.
    """

    def finish(self) -> None:
        if not self.simulation.agree():
            return  # that is for others to say
        rings = {
            process.name: process.seal.key_ids
            for process in self.simulation.processes.values()
            if process.seal is not None
        }
        for name, ids in rings.items():
            others = [other for other, ring in rings.items() if ids[0] not in ring]
            if others:
                self.wrong(f"{name} seals with {ids[0]}, which {', '.join(others)} cannot open")
            else:
                self.ok()
