"""Which connections have read nothing while their peer was silent; see ``renewal.py``."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

import attrs

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from trio_gossip._model.members import Member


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
        self._silent: set[str] = set()
        self._watched: dict[str, list[_Watched]] = {}

    @contextmanager
    def watch(
        self, peer: Member, renew: Callable[[], object], reads: Callable[[], int] | None = None
    ) -> Generator[None]:
        """Call ``renew`` at the end of each silence in which a connection has read nothing.

        Args:
            peer: The process that was dialled.
            renew: Runs within a turn of the engine, so it must not take one.
            reads: Returns the number of the connection's reads. None for a dial.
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

    def begin(self, name: str) -> None:
        """Record that the link to a peer may be down."""
        self._silent.add(name)
        for watched in self._watched.get(name, ()):
            if watched.reads is not None:
                watched.reads_at_silence = watched.reads()

    def end(self, peer: Member) -> None:
        """Record that a peer responds, and renew its stale connections."""
        for watched in self.stale(peer):
            watched.renew()
        self.forget(peer.name)

    def forget(self, name: str) -> None:
        """End a silence without renewing anything."""
        self._silent.discard(name)

    def stale(self, peer: Member) -> list[_Watched]:
        """Return the connections to a silent process that have read nothing in its silence."""
        if peer.name not in self._silent:
            return []
        # A connection to an earlier process of that name may still bring its last bytes.
        return [
            watched
            for watched in self._watched.get(peer.name, ())
            if watched.life in (0, peer.life) and watched.is_stale()  # a life of 0 is unknown
        ]
