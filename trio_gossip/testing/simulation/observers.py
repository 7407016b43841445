"""Observer hooks, which watch every step and every membership table change in a simulation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from trio_gossip.engine.membership._table import Membership

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.events import Event
    from trio_gossip._model.members import Member
    from trio_gossip.engine import Complete
    from trio_gossip.engine.membership._table import Entry
    from trio_gossip.engine.outputs import Output
    from trio_gossip.testing.simulation.process import Process


class Observer:
    """The base class for watching a simulation.

    Override the hooks that you need. Hooks that are not overridden cost nothing. Hooks are called
    in the middle of a step, so they must not modify the simulation.
    """

    def started(self, process: Process) -> None:
        """Observe the start of a process."""

    def ended(self, process: Process, how: str) -> None:
        """Observe the end of a process. ``how`` is ``"crash"`` or ``"left"``."""

    def event(self, process: Process, event: Event) -> None:
        """Observe an event delivered to a process's application."""

    def completed(self, process: Process, complete: Complete) -> None:
        """Observe the completion of a command."""

    def changed(
        self, process: Process, name: str, before: Member | None, after: Member | None
    ) -> None:
        """Observe a change to an entry in a process's membership table.

        ``before`` is None if the entry was added, and ``after`` is None if it was removed.
        """

    def sent(self, process: Process, data: bytes, address: Address) -> None:
        """Observe a packet sent by a process."""

    def arrived(self, process: Process, data: bytes, source: Address) -> None:
        """Observe a packet that a process is about to receive."""

    def lost(self, process: Process, data: bytes, address: Address, reason: str) -> None:
        """Observe the loss of a packet. In an encrypted cluster, ``data`` is ciphertext."""

    def refused(self, process: Process, address: Address, due: float) -> None:
        """Observe a host refusing a packet from ``process`` because nothing listens at ``address``.

        The refusal reaches ``process`` at the virtual time ``due``.
        """

    def carried(self, process: Process, data: bytes, address: Address) -> None:
        """Observe an outgoing datagram of an encrypted cluster, as it appears on the link."""

    def opened(
        self, process: Process, data: bytes, source: Address, packets: Sequence[bytes]
    ) -> None:
        """Observe an incoming encrypted datagram, and the packets decrypted from it."""

    def streamed(self, process: Process, data: bytes, peer: Process) -> None:
        """Observe outgoing stream bytes of an encrypted cluster, as they appear on the link."""

    def turned(self, process: Process, outputs: list[Output]) -> None:
        """Observe the end of an engine turn, after its outputs were performed."""

    def injected(self, kind: str, names: tuple[str, ...]) -> None:
        """Observe an action of the test, such as an injected fault."""


class Hooks:
    """The overriding methods for each :class:`Observer` hook, in order of registration."""

    started: list[Callable[..., None]]
    ended: list[Callable[..., None]]
    event: list[Callable[..., None]]
    completed: list[Callable[..., None]]
    changed: list[Callable[..., None]]
    sent: list[Callable[..., None]]
    arrived: list[Callable[..., None]]
    lost: list[Callable[..., None]]
    refused: list[Callable[..., None]]
    carried: list[Callable[..., None]]
    opened: list[Callable[..., None]]
    streamed: list[Callable[..., None]]
    turned: list[Callable[..., None]]
    injected: list[Callable[..., None]]

    def __init__(self) -> None:
        for hook in Hooks.__annotations__:
            setattr(self, hook, [])

    def add(self, observer: Observer) -> None:
        """Register the hooks that ``observer`` overrides."""
        for hook in Hooks.__annotations__:
            method: Any = getattr(observer, hook)
            if getattr(type(observer), hook) is not getattr(Observer, hook):
                getattr(self, hook).append(method)


class WatchedTable(Membership):
    """A membership table that calls hooks after every change, once :meth:`watch` was called."""

    __slots__ = ("_hooks", "_process")

    def __init__(self) -> None:
        super().__init__()
        self._process: Process | None = None
        self._hooks: list[Callable[..., None]] = []

    def watch(self, process: Process, hooks: list[Callable[..., None]]) -> None:
        """Report the existing entries of ``process``, and all later changes, to ``hooks``."""
        self._process = process
        self._hooks = hooks
        for entry in self:
            self._notify(entry.member.name, None, entry.member)

    def insert(self, member: Member, *, now: float, rng: random.Random) -> Entry:
        """See :class:`Membership`."""
        entry = super().insert(member, now=now, rng=rng)
        self._notify(member.name, None, member)
        return entry

    def replace(self, entry: Entry, member: Member, *, now: float) -> Entry:
        """See :class:`Membership`."""
        before = entry.member
        entry = super().replace(entry, member, now=now)
        self._notify(member.name, before, member)
        return entry

    def bury(self, entry: Entry, *, now: float, keep: float) -> None:
        """See :class:`Membership`."""
        before = entry.member
        super().bury(entry, now=now, keep=keep)
        self._notify(before.name, before, None)

    def _notify(self, name: str, before: Member | None, after: Member | None) -> None:
        for hook in self._hooks:
            hook(self._process, name, before, after)
