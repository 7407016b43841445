"""The responses to the peers' requests for state, and the limit on their rate."""

from __future__ import annotations

from typing import TYPE_CHECKING

from trio_gossip._model.refusals import TOO_OFTEN
from trio_gossip.codec import DecodeError
from trio_gossip.engine._service import RequestRefusedError
from trio_gossip.services._state.rate_limit import RateLimiter
from trio_gossip.services._state.status import encode_status
from trio_gossip.services._state.wire import (
    Announced,
    encode_update,
    has_receipts,
    is_fetch,
    is_sheet,
    parse_announced_untrusted,
    scope_untrusted,
    split_lineage_untrusted,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from trio_gossip.engine._service import Host
    from trio_gossip.services._state.catch_up import CatchUp
    from trio_gossip.services._state.lineage import LineageTracker
    from trio_gossip.services._state.plane import StatePlane
    from trio_gossip.services._state.records import Scope
    from trio_gossip.services._state.store import Store
    from trio_gossip.services._state.wire import Lineage


class Responder:
    """Passes each request to the part that can answer it, and charges the peer for the work."""

    def __init__(
        self,
        host: Host,
        replicas: Mapping[Scope, Store],
        planes: Sequence[StatePlane],
        *,
        lineage: LineageTracker,
        catch_up: CatchUp,
        withholds_receipts: Callable[[str], bool],
    ) -> None:
        self._host = host
        self._replicas = replicas
        self._planes = planes
        self._lineage = lineage
        self._catch_up = catch_up
        self._withholds_receipts = withholds_receipts
        self._rate_limiter = RateLimiter()

    def answer_untrusted(self, payload: bytes, source: str) -> bytes:
        """Return the response to a fetch, a status request or a comparison, at a limited rate."""
        now = self._host.now
        if not self._rate_limiter.try_admit(source, now):
            self._host.bump("state_asked_too_often")
            raise RequestRefusedError(f"you have {TOO_OFTEN}")
        self._rate_limiter.charge(source, now, size=len(payload))
        try:
            return self._respond(payload, source)
        except DecodeError as error:
            self._host.bump("state_malformed")
            raise RequestRefusedError(f"malformed state request: {error}") from None

    def _respond(self, payload: bytes, source: str) -> bytes:
        """Return the response to a request that was admitted, or raise DecodeError."""
        if is_fetch(payload):
            wanted = parse_announced_untrusted(payload)
            if isinstance(wanted, Announced):
                return self._serve_fetch(wanted)
            # A request for our status carries the sender's own.
            self._catch_up.on_status_received(source, wanted)
            return encode_status(self._catch_up.status())
        lineage, request = split_lineage_untrusted(payload)
        if lineage is None:
            return self._compare(request, source, lineage)
        self._lineage.hear(source, lineage)
        response = self._lineage.encode()
        if request:  # after a join, a lineage comes without a comparison
            response += self._compare(request, source, lineage)
        return response

    def _compare(self, payload: bytes, source: str, lineage: Lineage | None) -> bytes:
        """Return the response to one request of a comparison."""
        scope = scope_untrusted(payload)
        if is_sheet(payload):
            looked_at = len(self._replicas[scope].terms)
            self._rate_limiter.charge(source, self._host.now, records=looked_at)
        response = self._planes[scope].answer_untrusted(payload, source, lineage)
        if has_receipts(payload, response):
            # As with gossip, storing the records takes no more work than sending them did. Only
            # the response can multiply the peer's effort, so only that is charged.
            self._rate_limiter.refund(source, self._host.now, size=len(payload))
            self._rate_limiter.charge(source, self._host.now, size=len(response))
            if self._withholds_receipts(source):
                raise RequestRefusedError("most hosts are silent")
        return response

    def _serve_fetch(self, fetch: Announced) -> bytes:
        record = self._replicas[fetch.scope].slots.get(fetch.slot)
        if record is None or record.dot != fetch.dot:
            raise RequestRefusedError("this record is not held here")
        self._host.bump("state_given")
        return encode_update(fetch.scope, record)
