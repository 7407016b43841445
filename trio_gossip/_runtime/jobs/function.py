"""Calling a job's function: an async one in the program's event loop, a plain one in a thread."""

from __future__ import annotations

import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext, suppress
from functools import partial
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import trio

from trio_gossip._process.django_connections import releasing_connections
from trio_gossip._process.job_frames import is_program_ending, needs_loop_for_result
from trio_gossip._runtime.jobs.run import CURRENT_JOB, as_current
from trio_gossip._util.logs import get_logger
from trio_gossip._util.signatures import signature_of

if TYPE_CHECKING:
    from collections.abc import Generator
    from concurrent.futures import Future
    from contextvars import Context

    from trio_gossip._runtime.jobs.run import RunState

logger = get_logger("trio_gossip.jobs")

InLoop: TypeAlias = Callable[[Callable[[], Any]], Awaitable[Any]]
"""Runs :func:`await_outcome` with a function in the program's event loop."""

THREADS_MAX: Final = 64
"""Maximum number of scheduled and once-only jobs whose plain functions run at once on one member.
Further runs wait, and that counts towards their ``timeout``.
"""


def in_this_run(function: Callable[[], None]) -> Callable[[object], None]:
    """Return a thread-safe done callback that schedules ``function`` in the current trio run."""
    token = trio.lowlevel.current_trio_token()

    def call(_: object) -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(function)

    return call


class Threads:
    """The threads in which a member runs plain functions.

    Attributes:
        waiting: Returns a block that lasts while a thread works. The test kit holds its clock then.
    """

    def __init__(self) -> None:
        self.waiting: Callable[[], AbstractAsyncContextManager[object]] = nullcontext
        self._limiter = trio.CapacityLimiter(THREADS_MAX)

    async def call(self, run: RunState, function: Callable[[], Any]) -> Any:
        """Call a function in a thread, and wait for it even when cancelled."""
        from concurrent.futures import Future  # only a plain function needs it

        ended: Future[Any] = Future()

        def work() -> None:
            if ended.set_running_or_notify_cancel():
                try:
                    ended.set_result(function())
                except Exception as error:
                    ended.set_exception(error)
                except BaseException as error:  # it must not stop the member
                    ended.set_exception(RuntimeError(f"the function raised {error!r}"))

        is_endless = run.is_singleton
        limiter = trio.CapacityLimiter(1) if is_endless else self._limiter
        returned = threading.Event()
        if is_endless and self.waiting is not nullcontext:
            trio.lowlevel.spawn_system_task(self._wait_briefly, returned)
        try:
            async with nullcontext() if is_endless else self.waiting():
                await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=limiter)
        except trio.Cancelled:
            if ended.cancel() or not await self._outlast(run, ended):
                raise
            run.received.clear()  # no cancellation has reached the thread
        except KeyboardInterrupt:  # trio raises it in the main task, and cancels nothing
            run.stop()
            if not ended.cancel() and await self._outlast(run, ended) and not ended.exception():
                run.is_finished = not (run.has_given_up or hasattr(ended.result(), "__await__"))
            raise
        finally:
            returned.set()
        return ended.result()

    async def _wait_briefly(self, returned: threading.Event) -> None:
        """Hold the kit's clock long enough for a singleton's thread to return an awaitable."""
        async with self.waiting():
            await trio.to_thread.run_sync(returned.wait, 0.25, abandon_on_cancel=True)

    async def _outlast(self, run: RunState, thread: Future[Any]) -> bool:
        """Wait for the thread of a cancelled run. Return False if the run has given up on it."""
        run.stopping.set()
        run.thread, ended = thread, trio.Event()
        thread.add_done_callback(in_this_run(ended.set))
        with run.thread_scope:
            async with self.waiting():
                await ended.wait()
        return thread.done()


class JobFunction:
    """A job's function with its arguments.

    Args:
        function: The function.
        args: Its arguments.
        threads: Runs it if it is a plain function.
        in_loop: Runs it otherwise. None if the program has no event loop.
        context: The context variables for a thread. By default, those of the calling task.
    """

    def __init__(
        self,
        function: Any,
        args: tuple[Any, ...],
        threads: Threads,
        in_loop: InLoop | None,
        context: Context | None = None,
    ) -> None:
        if not callable(function):
            text = f"expected an async function or a plain one, not {type(function).__name__}"
            raise TypeError(f"{text}; pass the function itself, without calling it")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{_name(function)} is a generator, so calling it would do nothing")
        self._function = partial(function, *args)
        forms = self._function, type(self._function.func).__call__
        self._is_async = any(map(inspect.iscoroutinefunction, forms))
        self._threads = threads
        self._in_loop = in_loop
        self._context = context

    def check_arguments(self) -> None:
        """Raise TypeError if the function cannot be called with its arguments."""
        function = self._function.func
        args = self._function.args
        try:
            signature = signature_of(function, follow_wrapped=False)
        except (TypeError, ValueError):  # a built-in function
            return
        try:
            signature.bind(*args, **self._function.keywords)
        except TypeError as error:
            raise TypeError(f"{_name(function)} cannot be called as a job: {error}") from None

    async def __call__(self) -> Any:
        """Call the function for the current run."""
        in_thread = partial(self._threads.call, CURRENT_JOB.get(), self._call_in_thread)
        if self._in_loop is None:
            return await in_thread()
        if self._is_async:
            return await self._in_loop(self._function)
        try:
            result = await in_thread()
        except RuntimeError as error:
            if not needs_loop_for_result(self._function.func, error):
                raise
            logger.warning(
                "the function of the job %r has failed in a thread (%s), so it is called again, and"
                " from now on, in the event loop; make it an async def that awaits its result",
                CURRENT_JOB.get().key,
                error,
            )
            self._is_async = True
            return await self._in_loop(self._function)
        return await self._in_loop(lambda: result) if hasattr(result, "__await__") else result

    def _call_in_thread(self) -> Any:
        with in_context(self._context):
            return self.call_plain()

    def call_plain(self) -> Any:
        """Call a plain function for the current run, in this thread."""
        with releasing_connections(), _running():
            result = _check_result(self._function())
            if hasattr(result, "__await__") and self._in_loop is None:
                if inspect.iscoroutine(result):
                    result.close()
                raise TypeError("a blocking member has no event loop to await the result")
            return result


@contextmanager
def in_context(context: Context | None) -> Generator[None]:
    """Set the variables of the context in which a job was offered, but keep the current run."""
    run = CURRENT_JOB.get()
    for variable, value in context.items() if context else ():
        variable.set(value)
    with as_current(run):
        yield


async def await_outcome(function: Callable[[], Any]) -> Any:
    """Call a function for the current run, and await its result if that can be awaited."""
    with _running():
        result = _check_result(function())
        return await result if hasattr(result, "__await__") else result


def _check_result(result: object) -> Any:
    """Return the result of a plain function, unless a decorator has hidden a generator."""
    if isinstance(result, GeneratorType | AsyncGeneratorType):
        raise TypeError("the function returned a generator, so it has done nothing")
    return result


def _name(function: Any) -> str:
    return getattr(function, "__qualname__", type(function).__name__)


@contextmanager
def _running() -> Generator[None]:
    """Start the current run, and take ``sys.exit()`` for its end: a success only with the code 0.

    A command of click or Django ends so. The caller of ``run_while_owner`` gets the exit itself.
    """
    run = CURRENT_JOB.get()
    run.has_started = True
    try:
        yield
    except (SystemExit, BaseExceptionGroup) as caught:  # a nursery wraps the exit of its task
        error: Any
        error, others = BaseExceptionGroup("", [caught]).split(SystemExit)
        while error is not None and not isinstance(error, SystemExit):
            error = error.exceptions[0]
        if error is None or not run.outlives_exit or is_program_ending(error):
            raise
        if error.code not in (0, None) or others is not None:
            raise RuntimeError(f"the function called sys.exit({error.code!r})") from caught
