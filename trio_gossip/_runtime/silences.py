"""Which connections have read nothing while their peer was silent; see ``renewal.py``."""

from __future__ import annotations

from contextlib import contextmanager
from enum import Enum, auto
from typing import TYPE_CHECKING

import attrs

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from trio_gossip._model.members import Member


class _Link(Enum):
    """What is known about the link to a peer that has yet to respond."""

    DOUBTED = auto()
    """It may work, and pings are finding out."""
    SILENT = auto()
    """It is taken to be down."""


@attrs.define(eq=False)
class _Watched:
    """A connection or a dial, as :meth:`Silences.watch` describes it."""

    life: int
    renew: Callable[[], object]
    reads: Callable[[], int] | None
    reads_at_silence: int | None = None
    """None if the connection was opened after the peer had fallen silent."""

    def is_stale(self) -> bool:
        return self.reads is None or self.reads() == self.reads_at_silence


class Silences:
    """The peers that are silent, and the connections to renew when they respond. It has no I/O."""

    def __init__(self) -> None:
        self._links: dict[str, _Link] = {}
        self._watched: dict[str, list[_Watched]] = {}

    @contextmanager
    def watch(
        self, peer: Member, renew: Callable[[], object], reads: Callable[[], int] | None = None
    ) -> Generator[None]:
        """Call ``renew`` at the end of each silence in which a connection has read nothing.

        Args:
            peer: The process that was dialled.
            renew: Runs within a turn of the engine, so it must not take one.
            reads: Returns a number that grows while the connection receives data. None for a dial.
        """
        watched = _Watched(peer.life, renew, reads)
        connections = self._watched.setdefault(peer.name, [])
        connections.append(watched)
        try:
            yield
        finally:
            connections.remove(watched)
            if not connections:
                del self._watched[peer.name]

    def dialled(self) -> list[str]:
        """Return the peers to which this member has opened a connection, or is opening one."""
        return list(self._watched)

    def begin(self, name: str) -> None:
        """Record that the link to a peer seems to be down."""
        self._links[name] = _Link.SILENT
        self._record_reads(name)

    def doubt(self, peer: Member) -> None:
        """Begin a silence that counts only once it is confirmed."""
        awaits_renewal = bool(self.stale(peer))
        if not awaits_renewal:
            self._links[peer.name] = _Link.DOUBTED
        self._record_reads(peer.name)

    def confirm(self, name: str) -> None:
        """Take a link for silent if it is in doubt."""
        if self._links.get(name) is _Link.DOUBTED:
            self._links[name] = _Link.SILENT

    def dismiss(self, name: str) -> None:
        """Take a link for working if it is in doubt."""
        if self._links.get(name) is _Link.DOUBTED:
            self.forget(name)

    def _record_reads(self, name: str) -> None:
        for watched in self._watched.get(name, ()):
            if watched.reads is not None:
                watched.reads_at_silence = watched.reads()

    def end(self, peer: Member) -> None:
        """Record that a peer responds, and renew its stale connections if it was silent."""
        # A refutation may come by gossip, so it settles no doubt about this member's own link.
        if self._links.get(peer.name) is not _Link.SILENT:
            return
        for watched in self.stale(peer):
            watched.renew()
        self.forget(peer.name)

    def forget(self, name: str) -> None:
        """End a silence without renewing anything."""
        self._links.pop(name, None)

    def stale(self, peer: Member) -> list[_Watched]:
        """Return the connections to a process that have read nothing in its silence or doubt."""
        if peer.name not in self._links:
            return []
        # A connection to an earlier process of that name may still bring its last bytes.
        return [
            watched
            for watched in self._watched.get(peer.name, ())
            if watched.life in (0, peer.life) and watched.is_stale()  # a life of 0 is unknown
        ]
