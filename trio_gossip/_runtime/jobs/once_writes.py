"""The writes of a once-only job, which every member must have before its ``run_once`` returns.

The runner has them confirmed before it publishes the success. So a member that hears of a success
has the writes, with four exceptions, in which it fetches them first:

* It is new, and still fetching the cluster's keys.
* It has been suspected, so the runner may have taken it for failed, and left it out.
* The success is marked as unconfirmed. The function has done its work, so it is not run again.
* The news comes from a member of 0.18, whose runners publish a success first.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import LocalProtocolError, UnconfirmedError
from trio_gossip._runtime.confirm import TIMEOUT_SHARE
from trio_gossip._runtime.jobs.writes import FLUSH_SECONDS
from trio_gossip._runtime.readiness import Hold
from trio_gossip.codec._services import release_of
from trio_gossip.services._confirm.gaps import Gap, Reason, Verdict, explain
from trio_gossip.services._jobs.record import NO_FAILURE, Failure

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from trio_gossip._model.members import Member
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.readiness import Readiness
    from trio_gossip.services._jobs.record import JobRecord

FETCH_PATIENCES: Final = 10
"""Time for which ``run_once`` waits while its member fetches the function's writes, as a multiple
of ``job_patience``. It then raises ``UnconfirmedError``.
"""

_FIRST_TRY_SECONDS: Final = 0.25


class OnceDelivery:
    """The runner's side: it has the writes of a function that has returned confirmed.

    Args:
        host: The driver.
        find_gaps: Waits up to some seconds for a confirmation, and returns what is missing.
    """

    def __init__(
        self, host: DriverHost, find_gaps: Callable[[float], Awaitable[list[Gap]]]
    ) -> None:
        self._host = host
        self._find_gaps = find_gaps

    async def deliver(self, hurry: trio.CancelScope) -> Failure:
        """Return the mark for the success, which is ``NO_FAILURE`` if all peers have the writes.

        Cancelling the caller or ``hurry`` only shortens the wait, or the success would be lost.
        """
        config = self._host.config
        gaps = [Gap(config.name, Reason.LEFT)]

        async def confirm(seconds: float) -> None:
            nonlocal gaps
            deadline = trio.current_time() + seconds
            # A confirmation also waits for this member's readiness and store, on which no peer's
            # copy depends. So it is made in tries, which grow until a slow link can finish one.
            try_seconds = _FIRST_TRY_SECONDS
            while (now := trio.current_time()) < deadline:
                try_ends_at = min(now + try_seconds, deadline)
                found = await self._find_gaps(try_ends_at - now)
                gaps = [gap for gap in found if gap.member != config.name]
                if all(gap.verdict is Verdict.GIVE_UP for gap in gaps):
                    return
                await trio.sleep_until(try_ends_at)  # one hopeless gap ends a try early
                try_seconds *= 2

        with suppress(LocalProtocolError):  # this member has stopped
            with suppress(trio.Cancelled), hurry:  # the caller's next checkpoint raises it again
                await confirm(TIMEOUT_SHARE * config.floor_stalled)
                return _mark(gaps)
            with trio.CancelScope(shield=True):
                await confirm(FLUSH_SECONDS)
        return _mark(gaps)


def _mark(gaps: list[Gap]) -> Failure:
    return Failure.of(UnconfirmedError(explain(gaps))) if gaps else NO_FAILURE


class OnceFetch:
    """The side of every other member: it fetches the writes of a success if it may lack them.

    Args:
        host: The driver.
        readiness: Tells when a fetch is over.
        catch_up: Starts a fetch from some peers, or else from any.

    Attributes:
        unfetched: The names of the finished jobs whose writes this member may lack.
        on_fetched: Takes such names once it has them. ``store/job_records.py`` sets it, because a
            store must not have a success without its writes.
    """

    def __init__(
        self, host: DriverHost, readiness: Readiness, catch_up: Callable[[frozenset[str]], None]
    ) -> None:
        self._host = host
        self._readiness = readiness
        self._catch_up = catch_up
        self.unfetched: set[bytes] = set()
        self.on_fetched: Callable[[set[bytes]], None] = lambda _: None
        self._witnesses: set[str] = set()
        """The peers that have told of those successes, and have yet to be fetched from."""
        self._refutations = 0
        """The number of accusations that this member had refuted when it last had reason to fetch.
        """
        self._ended: trio.Event | None = None
        """The end of the fetch that is under way."""
        self._must_ask_again = False
        """Whether the last fetch has ended without a peer's keys."""
        self._has_lost_peer = False
        """Whether a peer has failed during the fetch. One that leaves hands its keys over."""
        self._contact = trio.lowlevel.ParkingLot()

    def hear(self, peer: Member, name: bytes, record: JobRecord) -> None:
        """Note a success that a peer has just told of."""
        refutations = self._count("refuted")
        is_unconfirmed = bool(record.result.error) or release_of(peer) == "0.18"
        if is_unconfirmed or refutations > self._refutations:
            self._refutations = refutations
            self._witnesses.add(peer.name)
        elif not (self._is_behind() or self.unfetched):
            return
        self.unfetched.add(name)
        self._start()

    def contact_changed(self, *, has_peer_failed: bool = False) -> None:
        """Let a fetch go on that waits for a peer."""
        if has_peer_failed:
            self._has_lost_peer = True
        self._contact.unpark_all()

    def end(self) -> None:
        """Wake the waiting calls, so that they notice that the member has stopped."""
        if self._ended is not None:
            self._ended.set()

    async def wait(self, name: bytes) -> None:
        """Wait until this member has the writes of a finished job.

        Raises:
            UnconfirmedError: It could not fetch them.
        """
        if name not in self.unfetched:
            return
        self._start()
        config = self._host.config
        if self._ended is not None:
            with trio.move_on_after(FETCH_PATIENCES * config.job_patience):
                await self._ended.wait()
        await self._host.check_running()
        if name in self.unfetched:
            reason = "could not fetch them from a peer, although the once-only job has succeeded"
            raise UnconfirmedError({config.name: reason})

    def _start(self) -> None:
        if self._ended is None and not self._host.stopped:
            self._ended = trio.Event()
            self._has_lost_peer = False
            self._host.nursery.start_soon(self._fetch, self._ended)

    async def _fetch(self, ended: trio.Event) -> None:
        """Fetch until no witness is left, or until the state service gives up on all peers."""
        while not self._host.stopped:
            while self._is_cut_off():
                await self._contact.park()
            witnesses = frozenset(self._witnesses)
            self._witnesses.clear()
            timeouts = self._count("state_wait_timeout")
            if witnesses or self._must_ask_again:
                self._catch_up(witnesses)
            await self._readiness.wait_while(self._is_behind)
            has_timed_out = self._count("state_wait_timeout") > timeouts
            self._must_ask_again = has_timed_out or self._is_cut_off() or self._is_behind()
            if not (self._must_ask_again or self._witnesses):
                fetched = self.unfetched
                self.unfetched = set()
                self.on_fetched(fetched)
                break
            # If the link to a witness is cut, the other peers have had the time to get its keys.
            if has_timed_out and not witnesses:
                break
        self._ended = None
        ended.set()

    def _is_behind(self) -> bool:
        return self._readiness.is_fetching or Hold.JOINING in self._readiness

    def _is_cut_off(self) -> bool:
        engine = self._host.engine
        return engine.is_isolated or (self._has_lost_peer and engine.active <= 1)

    def _count(self, counter: str) -> int:
        return self._host.engine.statistics().counters.get(counter, 0)
