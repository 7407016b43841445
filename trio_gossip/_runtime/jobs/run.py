"""One call of a job's function: :class:`JobRun` and :func:`current_job`."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._util.coroutine_proxy import CoroutineProxy
from trio_gossip._util.exports import exported_from

if TYPE_CHECKING:
    from collections.abc import Coroutine, Generator, Sequence
    from concurrent.futures import Future

    from trio_gossip._model.members import Member
    from trio_gossip._runtime.tracing import Span
    from trio_gossip.services._jobs.job import Job, JobSpec

Result = TypeVar("Result")

_Helper: TypeAlias = Callable[[], Awaitable[None]]

CURRENT_JOB: Final[ContextVar[JobRun]] = ContextVar("job")


@exported_from("trio_gossip")
class JobRun:
    """One call of a job's function; see :func:`current_job`. It may be used from any thread.

    A function that returns after it has caught its cancellation, or after :attr:`is_stopping` or
    :meth:`wait` has signalled a stop, counts as interrupted, not as done.

    Attributes:
        key: The job's key.
        period: For a periodic job, the start of the period that this run is for, in Unix seconds.
            Otherwise None.
    """

    def __init__(self, spec: JobSpec, job: Job | None, period: float | None = None) -> None:
        self.key = spec.key
        self.period = period
        self._job = job
        self._token = 0
        self._span: Span | None = None
        self._stopping = threading.Event()
        self._is_singleton = spec.is_singleton
        self._saw_stop = self._is_finished = self._has_timed_out = self._has_started = False
        self._outlives_exit = spec.is_added or not spec.is_singleton
        self._thread: Future[Any] | None = None
        """The end of the thread that the run waits for after its cancellation."""
        self._cause: str | None = None
        """The text of the run's cancellation: empty if there is none, and None if unknown."""
        self._received: set[str] = set()
        """The texts of the cancellations in the function that may have been the run's."""
        self._checks_owners = self._defers_to_owner = False
        self._may_defer = bool(
            job and job.is_substitute and spec.is_singleton and not spec.is_sticky
        )
        self._cancel_again: Callable[[], object] = bool
        """Repeats the cancellation on asyncio. Trio does that by itself."""
        self._scope = trio.CancelScope()
        self._thread_scope = trio.CancelScope(shield=True)
        """Shields the wait for a thread; cancelled when the cluster stops, or after a timeout."""

    @property
    def token(self) -> int:
        """Return the fencing token, which is higher than that of each earlier runner of the job.

        Pass the token to a resource that rejects tokens below the highest that it has seen. It is 0
        with the memberlist and Serf wire protocols.
        """
        if (job := self._job) is not None:
            self._token, self._job = job.use_token(), None
        return self._token

    @property
    def is_stopping(self) -> bool:
        """Return whether the function should stop. The next runner waits until it has stopped."""
        return self.wait(0.0)

    def wait(self, seconds: float) -> bool:
        """Block this thread for up to ``seconds``; return True as soon as the run should stop."""
        self._saw_stop |= self._stopping.wait(seconds)
        return self._saw_stop

    @property
    def _has_given_up(self) -> bool:
        """Return whether the function, if it returns now, has stopped early instead of
        finishing.
        """
        return self._saw_stop or self._defers_to_owner

    async def _call(
        self, function: Callable[[], Awaitable[Result]], insist: _Helper, watch: _Helper
    ) -> Result:
        """Call the function, and signal its threads as soon as it is cancelled for any reason.

        Args:
            function: The function.
            insist: Runs from the cancellation until the function ends.
            watch: Runs until the function ends, or returns earlier.
        """
        outcome: list[Result] = []
        errors: list[BaseException] = []
        scopes = trio.CancelScope(shield=True), trio.CancelScope(shield=True)

        async def call() -> Result:
            return await function()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._signal_when_cancelled, scopes[0], insist)
            nursery.start_soon(_run_in, scopes[1], watch)
            try:
                outcome.append(await _Watched(call(), self))
                was_cancelled = (
                    self._received if self._cause is None else self._cause in self._received
                )
                self._is_finished = not (self._has_given_up or was_cancelled)
            except BaseException as error:  # raised below, or the nursery would wrap it in a group
                errors.append(error)
            for scope in (*scopes, nursery.cancel_scope):
                scope.cancel()
        if errors:
            raise errors.pop()
        return outcome[0]

    async def _signal_when_cancelled(self, scope: trio.CancelScope, insist: _Helper) -> None:
        def abort(_: object) -> trio.lowlevel.Abort:
            self._stopping.set()  # before any task receives the cancellation
            self._cause = None
            return trio.lowlevel.Abort.SUCCEEDED

        self._cause = ""
        try:
            await trio.lowlevel.wait_task_rescheduled(abort)
        except trio.Cancelled as error:  # the function's own outcome is what counts
            self._cause = str(error)
        if not scope.cancel_called:
            await _run_in(scope, insist)

    def _record_owner_check(self, *, is_elsewhere: bool) -> None:
        self._checks_owners, self._defers_to_owner = True, self._may_defer and is_elsewhere

    def _stop(self) -> None:
        self._stopping.set()
        self._scope.cancel()

    def _end(self) -> None:
        """Freeze the token, so that a thread that outlives the run cannot read a later token."""
        if (job := self._job) is not None:
            self._token, self._job = job.token, None


async def _run_in(scope: trio.CancelScope, helper: _Helper) -> None:
    with scope:
        await helper()


class _Watched(CoroutineProxy[Result]):
    """A job's function under trio. A return after a cancellation is not a success."""

    def __init__(self, coroutine: Coroutine[Any, Any, Result], run: JobRun) -> None:
        super().__init__(coroutine)
        self._run = run

    def send(self, value: Any) -> Any:
        """Resume the function. Trio sends it an ``outcome.Error`` to raise an exception."""
        run, error = self._run, getattr(value, "error", None)
        if isinstance(error, trio.Cancelled) and run._cause in (None, str(error)):
            run._received.add(str(error))
        return self._coroutine.send(value)


def current_job() -> JobRun:
    """Return the :class:`JobRun` of the job in which the caller is running.

    The run is kept in a context variable, so it is also available in tasks that the job's function
    starts, and in :func:`trio.to_thread.run_sync` and :func:`asyncio.to_thread`.

    Raises:
        LocalProtocolError: The caller is not inside a job.
    """
    try:
        return CURRENT_JOB.get()
    except LookupError:
        text = "current_job() was called outside the function of a job"
        raise LocalProtocolError(text) from None


def record_owner_check(key: str, owners: Sequence[Member], local_name: str) -> None:
    """Record that the calling job looks up its own key, as a thread does to learn when to stop.

    A return from such a job does not mean that the work is finished, so it must not keep the owner
    from running the job. If the job was started as a substitute for the owner, its function returns
    immediately, and the ``run_while_owner`` call has to keep waiting.
    """
    run = CURRENT_JOB.get(None)
    if run is not None and run.key == key:
        is_elsewhere = len(owners) == 1 and owners[0].name != local_name
        run._record_owner_check(is_elsewhere=is_elsewhere)


@contextmanager
def as_current(run: JobRun) -> Generator[None, None, None]:
    """Make :func:`current_job` return this run within the block, and its span the current one."""
    before = CURRENT_JOB.set(run)
    detach = None if run._span is None else run._span.attach()
    try:
        yield
    finally:
        if detach is not None:
            detach()
        CURRENT_JOB.reset(before)
