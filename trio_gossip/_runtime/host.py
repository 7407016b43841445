"""The interfaces between the driver and its features: :class:`DriverHost` and :class:`Feature`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._model.config.settings import Config
    from trio_gossip._model.events import MemberEvent
    from trio_gossip._runtime.callbacks import ThreadGuard
    from trio_gossip._runtime.harness import Harness
    from trio_gossip._runtime.observer import Observer
    from trio_gossip._runtime.silences import Silences
    from trio_gossip._runtime.wildcards import WildcardWarnings
    from trio_gossip._util.nursery import ProtectedNursery
    from trio_gossip.engine import Engine
    from trio_gossip.engine._service import Service
    from trio_gossip.engine.outputs import Output, Remark
    from trio_gossip.transport import Transport


class DriverHost(Protocol):
    """The driver, as its features see it. Their other collaborators are passed as arguments.

    ``driver.py`` describes the methods.

    Attributes:
        engine: Built from the features' services, so a feature's constructor cannot use it.
        harness: Set by the test kit, which pauses and kills handlers and jobs.
        nursery: Runs the features' tasks, from the first turn until the member stops.
        observer: Set by the test kit, which tells what the program does.
        stopped: Set once the engine may take no further turn.
    """

    config: Config
    engine: Engine
    transport: Transport
    nursery: ProtectedNursery
    observer: Observer | None
    harness: Harness | None
    own_thread: ThreadGuard
    silences: Silences
    wildcards: WildcardWarnings
    stopped: bool

    def turn(self, call: Callable[..., list[Output]], *args: Any, **options: Any) -> None: ...

    def make_posted_writes(self) -> None: ...

    def submit(self, call: Callable[..., list[Output]], *args: Any) -> None: ...

    def start_command(
        self, call: Callable[..., list[Output]], *args: Any, on_success: Callable[[], None]
    ) -> None: ...

    async def command(self, call: Callable[..., list[Output]], *args: Any) -> object: ...

    async def check_running(self) -> None: ...

    def remark(self, remark: Remark, error: BaseException | None = None) -> None: ...

    def bump(self, counter: str, by: int = 1) -> None: ...

    def paused_seconds(self) -> float: ...


def engine_time(host: DriverHost, now: float) -> float:
    """Convert trio's time to the engine's, also between turns. It stands still during a stall."""
    engine = host.engine
    stalls_at = engine.next_deadline + host.config.stall_threshold
    return min(now, stalls_at) - engine.stalled_seconds


class Feature:
    """A part of a member that runs beside the engine. ``features.py`` creates them all.

    Attributes:
        services: The feature's sans-IO protocols that run inside the engine.
        capabilities: What the member announces for the feature, besides the services' own bits.
    """

    services: Sequence[Service] = ()
    capabilities: int = 0

    def member_changed(self, event: MemberEvent) -> None:
        """Handle a change of the membership, before the application learns of it."""

    def contact_changed(self) -> None:
        """Handle the start or the end of this member's isolation."""

    def dialled(self, address: Address) -> None:
        """Handle the news that one of the engine's dials has reached a peer."""

    def missed_writes(self) -> None:
        """Handle the news that this member was declared failed while its process was paused."""

    def end(self) -> None:
        """End all iterators and wake all waiting calls, because the cluster has stopped."""
