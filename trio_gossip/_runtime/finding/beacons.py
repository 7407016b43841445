"""The exchange of beacons: this member's responses, and the I/O of its surveys.

The processes of a test run add the run's mark to their label in beacons. So they and the other
processes of their host, such as a development server, take each other for different clusters. A
test still finds whatever its seeds name, and other hosts still find the test.
"""

from __future__ import annotations

import os
from collections import Counter
from contextlib import suppress
from itertools import product
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.addresses import Address
from trio_gossip._runtime.readiness import Hold
from trio_gossip._util.token_bucket import TokenBucket
from trio_gossip.codec._beacon import (
    Beacon,
    Kinship,
    encode_query,
    is_refused_kin,
    parse_response_untrusted,
    respond_untrusted,
    signposts_of,
    token_of,
)
from trio_gossip.engine.outputs import Remark
from trio_gossip.services._finding.survey import Phase, Survey

if TYPE_CHECKING:
    from collections.abc import Collection

    from trio_gossip._model.locator import Labels, Locator, QuerySocket
    from trio_gossip._runtime.host import Host
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip.services._finding.finding import Finding

RESPONSES_PER_SECOND: Final = 2000.0
"""Maximum number of beacon queries that a member responds to per second, and in one burst. Further
queries are dropped (``beacon_over_rate``), and their senders ask again.
"""


class Beacons:
    """A member's use of beacons.

    Attributes:
        is_automatic: Whether this member has chosen its port by itself.
    """

    def __init__(
        self, host: Host, locator: Locator, readiness: Readiness, finding: Finding
    ) -> None:
        self._host = host
        self._finding = finding
        self._readiness = readiness
        self._rate = TokenBucket(RESPONSES_PER_SECOND, RESPONSES_PER_SECOND)
        self.locator = locator
        self.is_automatic = False
        self._token = token_of(host.config.name, host.engine.local.life)

    def _labels(self, *, is_public: bool) -> list[Labels]:
        """Return the labels for this member's test run, and its plain ones if wanted or equal."""
        (label, sent), mark = self.locator.get_labels(), self.locator.test_run
        return [(label + mark, sent + mark), *[(label, sent)] * (is_public and bool(mark))]

    def signposts(self, *, is_public: bool = False) -> list[int]:
        """Return the signposts of this member's cluster, or all that a seed may have."""
        cluster = self._host.engine.cluster_id
        return [
            p for _, sent in self._labels(is_public=is_public) for p in signposts_of(cluster, sent)
        ]

    def respond(self, query: bytes, source: str) -> bytes | None:
        """Return the response to a query from anybody."""
        if not self._rate.try_acquire(now := trio.current_time()):
            self._host.bump("beacon_over_rate")
            return None
        seconds = self._readiness.established_seconds
        is_established = seconds is not None and Hold.LEAVING not in self._readiness
        age = 1 + int(1000 * (seconds or 0)) if is_established else 0
        own = Beacon(
            Kinship.SAME, self.is_automatic, self._token, age, self._finding.wait_seconds(now)
        )
        is_public = not (self.locator.test_run and self.locator.is_own(source))
        labels = [label for pair in self._labels(is_public=is_public) for label in pair]
        response = respond_untrusted(query, self._host.engine.cluster_id, labels, own)
        if response is not None and is_established and is_refused_kin(query, response):
            self._finding.record_refusing(source, now)
            self._host.remark(Remark("refusing", self._finding.describe_refusing(now) or ""))
        return response

    async def run_survey(
        self, survey: Survey, host: str, *, is_seed: bool = True, refusing: Collection[int] = ()
    ) -> None:
        """Do the I/O of a survey of an IP address. The ports in ``refusing`` refuse this member."""
        nonce = os.urandom(8)  # whoever cannot read the query cannot forge a response
        cluster = self._host.engine.cluster_id
        changed = trio.lowlevel.ParkingLot()
        forms = self._labels(is_public=is_seed)

        async def receive(socket: QuerySocket) -> None:
            denials = Counter[int]()
            while True:
                data, port = await socket.receive()
                if (beacon := parse_response_untrusted(data, nonce)) is None:
                    continue
                denials[port] += beacon.kinship is Kinship.OTHER
                # A process is of another cluster only if it says so to each form of the query.
                is_denied = denials[port] >= len(forms) and port not in survey.beacons
                if is_denied or beacon.kinship is not Kinship.OTHER:
                    survey.on_beacon(port, beacon, trio.current_time())
                    changed.unpark()

        async def connect(port: int) -> None:
            try:
                async with await self.locator.connect(Address(host, port)) as stream:
                    survey.on_connect(port, None)
                    changed.unpark()
                    if port in survey.plan.signposts:
                        await stream.send_eof()  # or a service mesh's proxy would wait for data
                        survey.on_signpost(port, int.from_bytes(await stream.receive_some(2)))
            except OSError as error:
                survey.on_connect(port, error)
            except trio.BrokenResourceError:  # the signpost's process has ended
                survey.on_signpost(port, 0)
            changed.unpark()

        with suppress(OSError), self.locator.open_queries(host) as socket:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(receive, socket)
                while survey.phase is not Phase.DONE:
                    to_query, to_connect = survey.advance(trio.current_time())
                    self._host.bump("beacon_query", len(to_query))
                    for port, labels in product(to_query, forms):
                        query = encode_query(nonce, cluster, labels, is_refused=port in refusing)
                        socket.send(query, port)
                    for port in to_connect:
                        nursery.start_soon(connect, port)
                    with trio.move_on_at(survey.deadline):
                        await changed.park()
                nursery.cancel_scope.cancel()
