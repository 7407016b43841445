"""The calls that find no member without failing, and of which no tally therefore learns.

These are ``ask_all``, which then has no responses, and ``ask_any`` with ``wait=True``.
"""

# pyright: reportPrivateUsage=false

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from trio_gossip._runtime.rpc.balancer import Balancer

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from trio_gossip._runtime.driver import Driver


class _WatchedQueue(dict[object, tuple[str, float]]):
    """A member's waiting calls, which reports the name of each one that has no candidate."""

    def __init__(self, on_unmatched: Callable[[str], None]) -> None:
        super().__init__()
        self._on_unmatched = on_unmatched

    def __setitem__(self, call: object, entry: tuple[str, float]) -> None:
        super().__setitem__(call, entry)
        if isinstance(call, Balancer) and not call._active():
            name, _ = entry
            self._on_unmatched(name)


def watch_waiting_calls(driver: Driver, on_unmatched: Callable[[str], None]) -> None:
    """Report the handler's name whenever ``ask_any`` begins to wait for a member to appear."""
    driver.rpc_client.queued = _WatchedQueue(on_unmatched)


def watch_ask_all(driver: Driver, on_unmatched: Callable[[object], None]) -> None:
    """Report the tag whenever ``ask_all`` finds no alive member with it."""
    ownership: Any = driver.ownership
    find_suspects = ownership.suspects

    # `ask_all` has no hook, but it is the only caller of this method.
    def suspects(tag: Mapping[str, str] | str) -> Any:
        if not ownership.alive(tag):
            on_unmatched(tag)
        return find_suspects(tag)

    ownership.suspects = suspects
