"""The exchange of beacons: this member's responses, and the I/O of its surveys.

The processes of a test run add the run's mark to their label in beacons. So they and the other
processes of their host, such as a development server, take each other for different clusters. A
test still finds whatever its seeds name, and other hosts still find the test.
"""

from __future__ import annotations

import os
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.addresses import Address
from trio_gossip._runtime.readiness import Hold
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip._util.token_bucket import TokenBucket
from trio_gossip.codec._beacon import (
    Beacon,
    Kinship,
    encode_query,
    is_for_kin,
    is_refused_kin,
    parse_response_untrusted,
    respond_untrusted,
    signposts_of,
    token_of,
)
from trio_gossip.engine.outputs import Remark
from trio_gossip.services._finding.survey import Survey, SurveyPhase

if TYPE_CHECKING:
    from collections.abc import Collection

    from trio_gossip._model.locator import Labels, Locator, QuerySocket
    from trio_gossip._runtime.host import DriverHost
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
        self, host: DriverHost, locator: Locator, readiness: Readiness, finding: Finding
    ) -> None:
        self._host = host
        self._finding = finding
        self._readiness = readiness
        self._rate = TokenBucket(RESPONSES_PER_SECOND, RESPONSES_PER_SECOND)
        self.locator = locator
        self.is_automatic = False
        self._token = token_of(host.config.name, host.engine.local.life)

    def _labels(self, *, is_public: bool) -> list[Labels]:
        """Return each form of this member's labels that is in use.

        A process of a test run marks its labels. With ``is_public``, it has the plain ones as well.
        """
        label, sent = self.locator.get_labels()
        mark = self.locator.test_run
        if not mark:
            return [(label, sent)]
        marked = (label + mark, sent + mark)
        return [marked, (label, sent)] if is_public else [marked]

    def signposts(self, *, is_public: bool = False) -> list[int]:
        """Return the signposts of this member's cluster, or all that a seed may have."""
        cluster = self._host.engine.cluster_id
        forms = self._labels(is_public=is_public)
        return [port for _label, sent in forms for port in signposts_of(cluster, sent)]

    def respond(self, query: bytes, source: str) -> bytes | None:
        """Return the response to a query from anybody."""
        now = trio.current_time()
        if not self._rate.try_acquire(now):
            self._host.bump("beacon_over_rate")
            return None

        established_ms = self._established_ms()
        wait_seconds = self._finding.wait_seconds(now)
        own = Beacon(Kinship.SAME, self.is_automatic, self._token, established_ms, wait_seconds)
        # A test hides only from the other processes of its own host. Outside of a test run the
        # labels are the same either way, so the first term only saves the look-up of the source.
        is_public = not (self.locator.test_run and self.locator.is_own(source))
        labels = [label for form in self._labels(is_public=is_public) for label in form]
        response = respond_untrusted(query, self._host.engine.cluster_id, labels, own)

        # A query says if its sender cannot join this member, so that both sides can report it. Only
        # an established member can refuse another.
        if response is not None and established_ms and is_refused_kin(query, response):
            self._finding.record_refusing(source, now)
            self._host.remark(Remark("refusing", self._finding.describe_refusing(now) or ""))
        return response

    def respond_to_kin(self, query: bytes, source: str) -> bytes | None:
        """Return the response to a broadcast, which other clusters do not get."""
        if not self._host.engine.local.is_active:  # a member that has left admits nobody
            return None
        response = self.respond(query, source)
        return response if response is not None and is_for_kin(response) else None

    def seed_queries(self, nonce: bytes) -> list[bytes]:
        """Return a query for each form of the labels that a seed may have."""
        cluster = self._host.engine.cluster_id
        return [encode_query(nonce, cluster, form) for form in self._labels(is_public=True)]

    def _established_ms(self) -> int:
        """Return this member's age for its beacon. Only one that is not established has 0."""
        seconds = self._readiness.established_seconds
        if seconds is None or Hold.LEAVING in self._readiness:
            return 0
        return 1 + int(1000 * seconds)

    async def run_survey(
        self, survey: Survey, host: str, *, is_seed: bool = True, refusing: Collection[int] = ()
    ) -> None:
        """Do the I/O of a survey of an IP address. The ports in ``refusing`` refuse this member."""
        io = _SurveyIO(survey, host, self.locator, self._labels(is_public=is_seed))
        cluster = self._host.engine.cluster_id
        with suppress(OSError), self.locator.open_queries(host) as socket:
            async with ProtectedNursery() as nursery:
                nursery.start_soon(io.receive, socket)
                while survey.phase is not SurveyPhase.DONE:
                    probes = survey.advance(trio.current_time())
                    self._host.bump("beacon_query", len(probes.query))
                    for port in probes.query:
                        io.query(socket, port, cluster, is_refused=port in refusing)
                    for port in probes.connect:
                        nursery.start_soon(io.connect, port)
                    with trio.move_on_at(survey.deadline):
                        await io.progress.park()
                nursery.cancel_scope.cancel()


class _SurveyIO:
    """The queries and connection attempts of one survey, whose results it passes to the survey.

    Attributes:
        progress: Woken after each input of the survey.
    """

    def __init__(self, survey: Survey, host: str, locator: Locator, forms: list[Labels]) -> None:
        self._survey = survey
        self._host = host
        self._locator = locator
        self._forms = forms
        self._nonce = os.urandom(8)  # whoever cannot read the query cannot forge a response
        self.progress = trio.lowlevel.ParkingLot()

    def query(self, socket: QuerySocket, port: int, cluster: bytes, *, is_refused: bool) -> None:
        """Query a port, once for each form of the labels."""
        for labels in self._forms:
            socket.send(encode_query(self._nonce, cluster, labels, is_refused=is_refused), port)

    async def receive(self, socket: QuerySocket) -> None:
        """Receive responses, until cancelled."""
        denials = Counter[int]()
        while True:
            data, port = await socket.receive()
            beacon = parse_response_untrusted(data, self._nonce)
            if beacon is None:
                continue
            if beacon.kinship is Kinship.OTHER:
                # A process is of another cluster only if it says so to each form of the query, so a
                # denial never replaces an earlier response.
                denials[port] += 1
                if denials[port] < len(self._forms) or port in self._survey.beacons:
                    continue
            self._survey.on_beacon(port, beacon, trio.current_time())
            self.progress.unpark()

    async def connect(self, port: int) -> None:
        """Find out whether a port is open. If it is a signpost, read the port that it names."""
        survey = self._survey
        try:
            async with await self._locator.connect(Address(self._host, port)) as stream:
                survey.on_connect(port, None)
                self.progress.unpark()
                if port in survey.plan.signposts:
                    await stream.send_eof()  # or a service mesh's proxy would wait for data
                    survey.on_signpost(port, int.from_bytes(await stream.receive_some(2)))
        except OSError as error:
            survey.on_connect(port, error)
        except trio.BrokenResourceError:  # the signpost's process has ended, and names no port
            survey.on_signpost(port, 0)
        self.progress.unpark()
