"""Checkers for encrypted clusters: confidentiality, unique nonces, replays and key rotation."""
# ruff: noqa: D102 - the hooks are described in Observer and Checker

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.codec import DecodeError
from trio_gossip.codec._native.frames import FrameDecoder
from trio_gossip.services._keys.report import KeyChangeError, KeyReport
from trio_gossip.testing.checkers.base import Checker
from trio_gossip.testing.checkers.inside import all_processes, is_well_formed

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip.engine import Complete
    from trio_gossip.testing.simulation.process import Process

DATAGRAMS_MAX: Final = 65_536
"""Maximum number of sent datagrams to remember. A replay of an evicted datagram goes undetected."""

PLAINTEXT_BYTES_MIN: Final = 8
"""Minimum length of a packet to search for in ciphertext. A shorter one could appear by
accident.
"""

_HEADER_BYTES: Final = 19
_HELLO: Final = 0xE1
_NOTICE: Final = 0xE5
_DATAGRAMS: Final = frozenset((_HELLO, 0xE2, 0xE3, 0xE4, _NOTICE))
_RECORD: Final = 0x00
_PREFACES: Final = frozenset((0xE8, 0xE9))
_STREAMS: Final = _PREFACES | {_RECORD, 0xEA}


class NothingInClear(Checker):
    """An encrypted cluster sends no plaintext.

    No datagram is readable by the codec or contains the sender's unencrypted packet, and no stream
    carries a readable frame.
    """

    def begin(self) -> None:
        self._last: tuple[Process, bytes] | None = None

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        self._last = (process, data)

    def carried(self, process: Process, data: bytes, address: Address) -> None:
        last = self._last
        if data[0] not in _DATAGRAMS or is_well_formed(data):
            self.wrong(f"{process.name} sent an unencrypted datagram: {data[:40]!r}")
        elif last is not None and last[0] is process and _holds(data, last[1]):
            self.wrong(f"{process.name} sent a datagram that contains a plaintext packet")
        else:
            self.ok()

    def streamed(self, process: Process, data: bytes, peer: Process) -> None:
        if data[0] not in _STREAMS or _is_frame(data):
            self.wrong(f"{process.name} wrote unencrypted data to a stream: {data[:40]!r}")
        else:
            self.ok()


def _holds(sealed: bytes, packet: bytes) -> bool:
    return len(packet) >= PLAINTEXT_BYTES_MIN and packet in sealed


def _is_frame(data: bytes) -> bool:
    try:
        return bool(FrameDecoder().feed_untrusted(data))
    except DecodeError:
        return False


class NoncesOnce(Checker):
    """No pair of key and nonce is used twice, because nonce reuse breaks AES-GCM completely.

    A sender's keys are derived from its boot ID, so no two processes may share a boot ID, and the
    packet numbers of one process must strictly increase. A stream's keys are derived from the
    random parts of its prefaces, so none of those may repeat.
    """

    def begin(self) -> None:
        self._highest: dict[Process, int] = {}
        self._boots: dict[bytes, Process] = {}
        self._randoms: set[bytes] = set()

    def carried(self, process: Process, data: bytes, address: Address) -> None:
        if data[0] == _NOTICE:
            return  # notices are sent in plaintext, and are never trusted
        number = int.from_bytes(data[13:_HEADER_BYTES], "big")
        before = self._highest.get(process, -1)
        self._highest[process] = max(number, before)
        if number <= before:
            self.wrong(f"{process.name} used packet number {number} after {before}")
        elif data[0] == _HELLO and self._boots.setdefault(data[5:13], process) is not process:
            self.wrong(f"{process.name} reused the boot ID of another process")
        else:
            self.ok()

    def streamed(self, process: Process, data: bytes, peer: Process) -> None:
        if data[0] not in _PREFACES:
            return
        random = data[5:21]
        if len(random) < 16 or random in self._randoms:
            self.wrong(f"{process.name} reused the random part of a stream preface")
        else:
            self.ok()
        self._randoms.add(random)


class AcceptedOnce(Checker):
    """Every datagram that a member accepts was encrypted by a member, and is accepted only once in
    the whole cluster.

    This covers both network duplicates and replays by an attacker, to the same member or to
    another.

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
            self.wrong(f"{process.name} accepted a replayed datagram from {source}")
        elif before is None and not self._forgotten:
            self.wrong(f"{process.name} accepted a forged datagram from {source}")
        else:
            self.ok()
        self._accepted[data] = True


class KeysChanged(Checker):
    """The report of a key change matches each member's keyring when the command completes.

    A member that reports success has the new key after ``install``, encrypts with it after ``use``,
    and no longer has the old key after ``remove``. A refused change leaves the keyrings as they
    were.

    A member that restarted after the change began is not checked. Its previous process may have
    answered with the keys of another file, and the report waits up to half a minute for the last
    member.

    Answers are not compared with keyrings if another operator was changing keys at the same time.
    Each member is free for the next change as soon as it has applied this change or learned of its
    refusal, while the report may still be waiting for a member that never answers. Even then, a
    refused change must not have been applied. The exception is ``remove``, because the other
    operator may be removing the same old key.
    """

    def begin(self) -> None:
        self._starts: dict[str, int] = {}
        self._ends: dict[tuple[Process, int], float] = {}
        """Completion time of each key command, by process and token."""

    def started(self, process: Process) -> None:
        self._starts[process.name] = self._starts.get(process.name, 0) + 1

    def completed(self, process: Process, complete: Complete) -> None:
        asked = process.key_tokens.get(complete.token)
        if asked is None:
            return
        self._ends[process, complete.token] = self.simulation.now
        error = complete.error
        report = complete.result
        alone = not self._others_changed(process, asked)
        if isinstance(error, KeyChangeError):
            self._compare(error.report, asked, alone=alone, refused=error.refused)
        elif isinstance(report, KeyReport):
            self._compare(report, asked, alone=alone)

    def _others_changed(self, operator: Process, since: float) -> bool:
        """Return whether another process may have changed keys at or after the time ``since``.

        This includes requests of an ended process that could still have been in flight.
        """
        for process in all_processes(self.simulation):
            gone_at = process.ended_at + process.config.stream_timeout
            if process is not operator and any(
                self._ends.get((process, token), gone_at) >= since for token in process.key_tokens
            ):
                return True
        return False

    def _compare(
        self, report: KeyReport, asked: float, *, alone: bool, refused: bool = False
    ) -> None:
        """Compare each answer in a report with the operation, and with the member's keyring.

        Args:
            report: The report of the command.
            asked: The virtual time at which the command began.
            alone: True if no other operator may have changed keys since then.
            refused: True if the change was refused, so that no member should have applied it.
        """
        for name, answer in report.answers.items():
            if not answer.keys:
                continue  # the member did not answer
            changed = not refused and report.operation != "list"
            if changed and answer.ok and not _is_done(report, answer.keys):
                self.wrong(f"{name} reported {report.operation} as done, but has {answer.keys}")
                continue
            process = self.simulation.processes.get(name)
            if process is None or process.seal is None:
                continue
            if self._starts.get(name, 1) > 1 and process.started_at > asked:
                continue  # the answer may be that of the member's previous process
            ring = process.seal.key_ids
            if ring == answer.keys:
                self.ok()
            elif alone:
                self.wrong(f"{name} reported keys {answer.keys}, but has {ring}")
            elif refused and report.operation != "remove" and _is_done(report, ring):
                # ``remove`` is exempt, because the other operator may have removed the same key.
                self.wrong(f"{name} has {ring}, though {report.operation} was refused")


def _is_done(report: KeyReport, ring: tuple[str, ...]) -> bool:
    if report.operation == "install":
        return report.key in ring
    if report.operation == "use":
        return report.key == ring[0]
    return report.key not in ring


class KeysShared(Checker):
    """At the end of a run in which the membership has converged, every member can decrypt what any
    other member encrypts.

    This includes members that were away during a key rotation.
    """

    def finish(self) -> None:
        if not self.simulation.agree():
            return  # other checkers report this
        rings = {
            process.name: process.seal.key_ids
            for process in self.simulation.processes.values()
            if process.seal is not None
        }
        for name, ids in rings.items():
            others = [other for other, ring in rings.items() if ids[0] not in ring]
            if others:
                self.wrong(
                    f"{name} encrypts with {ids[0]}, which {', '.join(others)} cannot decrypt"
                )
            else:
                self.ok()
