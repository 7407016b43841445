"""Streaming of keys and their changes to the commands ``state watch`` and ``shared watch``.

Changes are coalesced by key while a command is slow, so it costs at most one entry for each key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip._control.server import RequestError, next_item
from trio_gossip._model.errors import GossipError
from trio_gossip._runtime.state.watch import ItemChanges
from trio_gossip._util.text import in_one_line
from trio_gossip.services._state.records import Scope

if TYPE_CHECKING:
    from collections.abc import Iterable

    from trio_gossip._control.wire import Row, SendRow
    from trio_gossip._runtime.features import Features
    from trio_gossip._runtime.state.watch import StateChange

WATCHERS_MAX: Final = 8
"""Maximum number of ``watch`` commands to which one member streams, since each holds a connection.
Further commands are refused, and poll until there is room.
"""


class Watchers:
    """The ``watch`` commands that are connected to one member."""

    def __init__(self, features: Features) -> None:
        self._features = features
        self._count = 0

    async def serve(self, scope: Scope, prefix: str, send_row: SendRow) -> None:
        """Send the existing items, an empty row, and then each change until the cluster stops.

        A removal has the value None. The empty row is repeated while nothing else is sent.

        Raises:
            RequestError: There are too many commands, or the member cannot read the keys.
        """
        if self._count >= WATCHERS_MAX:
            raise RequestError(f"this member already serves {WATCHERS_MAX} watch commands")
        changes = self._open(scope, prefix)
        self._count += 1
        try:
            await send_row(*_rows(changes.take_unread()), ())
            while True:
                first = await next_item(changes, send_row)
                await send_row(*_rows([first, *changes.take_unread()]))
        except StopAsyncIteration:
            return
        finally:
            self._count -= 1
            changes.close()

    def _open(self, scope: Scope, prefix: str) -> ItemChanges:
        features = self._features
        changes = ItemChanges(features.state_changes, scope, prefix)
        try:
            # A command that has reconnected would report the keys that are yet to come as removed.
            if scope is Scope.SHARED:
                features.key_gate.check()
            features.state_changes.register(changes, features.state.replica(scope).items(prefix))
        except GossipError as error:
            raise RequestError(in_one_line(str(error))) from error
        return changes


def _rows(changes: Iterable[StateChange]) -> list[Row]:
    return [(change.owner, change.key, change.value) for change in changes]
