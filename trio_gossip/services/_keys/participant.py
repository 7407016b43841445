"""The participant in a key change: one member's keys, and the lease that serializes changes."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip.services._keys.wire import KeyOperation, KeyPhase, KeyRequest

if TYPE_CHECKING:
    from trio_gossip._model.keystore import KeyStore

LEASE_SECONDS: Final = 60.0
"""Seconds within which a key change that passed its check must be applied. While the lease lasts,
any other change in the cluster is refused with a ``KeyChangeError``.
"""


@attrs.frozen
class Lease:
    """The exclusive right to change the local keys, until the engine time ``until``."""

    holder: str
    change: int
    until: float


class KeyParticipant:
    """The handler that checks and applies coordinators' requests on the local keys.

    Args:
        is_active: Returns whether the named member is alive or suspect. A lease is void once its
            holder is no longer active.
    """

    def __init__(self, store: KeyStore, is_active: Callable[[str], bool]) -> None:
        self.store = store
        self._is_active = is_active
        self._lease: Lease | None = None

    def act(self, request: KeyRequest, source: str, now: float) -> str:
        """Handle a request from ``source``. Return the reason for a failure, or ``""``."""
        try:
            if request.operation is not KeyOperation.LIST:
                self._change(request, source, now)
        except ValueError as error:
            return str(error) or "not possible"
        return ""

    def _change(self, request: KeyRequest, source: str, now: float) -> None:
        """Take one phase of a change. Raise ValueError with the reason if that is not possible."""
        lease = self._held(now)
        holds_lease = lease is not None and (lease.holder, lease.change) == (source, request.change)
        if request.phase is KeyPhase.CHECK:
            # A coordinator runs one change at a time, so it may replace its own lease.
            if lease is not None and lease.holder != source:
                raise ValueError(f"{lease.holder} is changing the keys")
            self._check(request)
            self._lease = Lease(source, request.change, now + LEASE_SECONDS)
        elif request.phase is KeyPhase.DO:
            if not holds_lease:
                raise ValueError("the lease for this change has expired")
            self._lease = None
            # A fault that began after the check must still keep the key from being sent.
            self._check_fault()
            self._commit(request)
        elif holds_lease:  # a late release must not end the lease of another change
            self._lease = None

    def _held(self, now: float) -> Lease | None:
        """Return the lease, unless it has expired or its holder is gone."""
        lease = self._lease
        if lease is None or now >= lease.until or not self._is_active(lease.holder):
            return None
        return lease

    def _check(self, request: KeyRequest) -> None:
        """Raise ValueError if the change could not be applied. Repeating a change is no error."""
        self._check_fault()
        store = self.store
        ids = store.ids()
        if request.operation is KeyOperation.INSTALL:
            if request.key_id not in ids:
                store.check_install(request.key_id)
        elif request.operation is KeyOperation.USE:
            if request.key_id not in ids:
                raise ValueError("the key is not installed")
        elif request.key_id == ids[0]:  # a removal; the primary key is listed first
            raise ValueError("the key is its primary key")

    def _check_fault(self) -> None:
        fault = self.store.fault()
        if fault:
            raise ValueError(fault)

    def _commit(self, request: KeyRequest) -> None:
        store = self.store
        if request.operation is KeyOperation.INSTALL:
            if store.identify(request.secret) != request.key_id:
                raise ValueError("the key is not the one that was checked")
            store.install(request.secret)
        elif request.operation is KeyOperation.USE:
            store.use(request.key_id)
        else:
            store.remove(request.key_id, leaked=request.leaked)
