"""The removal of keys that the cluster has removed while this member was stopped.

A member that stops between ``use`` and ``remove`` returns with both keys. Its cluster accepts it,
and it would give the new key to anybody who has the old one.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip.codec import DecodeError
from trio_gossip.services._keys.wire import (
    KeyOperation,
    KeyPhase,
    KeyRequest,
    decode_answer_untrusted,
    encode_request,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.keystore import KeyStore
    from trio_gossip.engine._service import Host


class Leftovers:
    """The former primary keys with which a member has started.

    Other keys are left alone: a peer may lack one because it is still being installed.

    Args:
        store: The local member's keys.
        removed: Called after a key has been removed.
    """

    def __init__(self, store: KeyStore, removed: Callable[[], None]) -> None:
        self._store = store
        self._removed = removed
        # Only a store that remembers its former primary keys has this method.
        self._superseded: Callable[[], set[bytes]] = getattr(store, "superseded", set[bytes])
        self._at_start = self._superseded()

    def compare_with(self, host: Host, member: str) -> None:
        """Ask a peer for its keys, and remove each leftover that it lacks."""
        if self._at_start & self._superseded():
            listing = encode_request(KeyRequest(KeyOperation.LIST, KeyPhase.CHECK))
            with suppress(LocalProtocolError):  # the next exchange asks again
                host.request(member, listing, self._on_response)

    def _on_response(self, response: bytes | Exception) -> None:
        if isinstance(response, Exception):
            return
        try:
            answer = decode_answer_untrusted(response)
        except DecodeError:
            return
        if answer.primary != self._store.ids()[0].hex():
            return  # one of the two is at another step, and may still need the key
        for key_id in sorted(self._at_start & self._superseded()):
            if key_id.hex() not in answer.keys:
                self._store.remove(key_id, leaked=True)
                self._removed()
