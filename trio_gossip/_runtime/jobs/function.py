"""Calling a job's function: an async one in the program's event loop, a plain one in a thread."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import dis
import inspect
import threading
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext, suppress
from functools import partial
from itertools import pairwise
from traceback import walk_tb
from types import AsyncGeneratorType, FunctionType, GeneratorType, ModuleType
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

import trio

from trio_gossip._runtime.jobs.run import as_current, current_job
from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from collections.abc import Generator
    from concurrent.futures import Future
    from contextvars import Context

    from trio_gossip._runtime.jobs.run import JobRun

logger = get_logger("trio_gossip.jobs")

InLoop: TypeAlias = Callable[[Callable[[], Any]], Awaitable[Any]]
"""Runs :func:`await_outcome` with a function in the program's event loop."""

THREADS_MAX: Final = 64
"""Maximum number of scheduled and once-only jobs whose plain functions run at once on one member.
Further runs wait, and that counts towards their ``timeout``.
"""

_CONSTANTS: Final = frozenset({"LOAD_CONST", "LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT"})
"""The instructions that load a constant. Python 3.14 and 3.15 use the last two."""

_NEEDS_LOOP: Final = ("no running event loop", "no current event loop", "from async context")

_BRIDGES: Final = frozenset(
    {"run", "run_until_complete", "run_coroutine_threadsafe", "from_thread", "async_to_sync"}
)
"""The names by which code runs async code and blocks until that has ended."""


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

    async def call(self, run: JobRun, function: Callable[[], Any]) -> Any:
        """Call a function in a thread, and wait for it even when cancelled."""
        from concurrent.futures import Future  # only a plain function needs it

        ended: Future[Any] = Future()

        def work() -> None:
            if ended.set_running_or_notify_cancel():
                run._has_started = True
                try:
                    with exit_as_outcome(run):
                        ended.set_result(function())
                except Exception as error:
                    ended.set_exception(error)
                except BaseException as error:  # it must not stop the member
                    ended.set_exception(RuntimeError(f"the function raised {error!r}"))
                if not ended.done():
                    ended.set_result(None)

        is_endless = run._is_singleton
        limiter = trio.CapacityLimiter(1) if is_endless else self._limiter
        try:
            async with nullcontext() if is_endless else self.waiting():
                await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=limiter)
        except trio.Cancelled:
            if ended.cancel() or not await self.outlast(run, ended):
                raise
            run._received.clear()  # no cancellation has reached the thread
        except KeyboardInterrupt:  # trio raises it in the main task, and cancels nothing
            run._stop()
            if not ended.cancel() and await self.outlast(run, ended) and not ended.exception():
                run._is_finished = not (run._has_given_up or _is_unstarted(ended.result()))
            raise
        return ended.result()

    async def outlast(self, run: JobRun, thread: Future[Any]) -> bool:
        """Wait for the thread of a cancelled run. Return False if the run has given up on it."""
        run._stopping.set()
        run._thread, ended = thread, trio.Event()
        thread.add_done_callback(in_this_run(ended.set))
        with run._thread_scope:
            async with self.waiting():
                await ended.wait()
        return thread.done()


class JobFunction:
    """A job's function with its arguments.

    Args:
        function: The function.
        args: Its arguments.
        threads: Runs it if it is a plain function.
        in_loop: Runs it otherwise. By default, that is the member's own trio run.
        context: The context variables for a thread. By default, those of the calling task.
        has_loop: If False, the program has no event loop, so the function counts as plain.
    """

    def __init__(
        self,
        function: Any,
        args: tuple[Any, ...],
        threads: Threads,
        in_loop: InLoop | None = None,
        context: Context | None = None,
        *,
        has_loop: bool = True,
    ) -> None:
        if not callable(function):
            text = f"expected an async function or a plain one, not {type(function).__name__}"
            raise TypeError(f"{text}; pass the function itself, without calling it")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{_name(function)} is a generator, so calling it would do nothing")
        self._function, self._has_loop = partial(function, *args), has_loop
        self._is_async = has_loop and _seems_async(function)
        self._threads, self._in_loop = threads, in_loop or await_outcome
        self._context = context

    def check_arguments(self) -> None:
        """Raise TypeError if the function cannot be called with its arguments."""
        function, args = self._function.func, self._function.args
        try:
            signature = inspect.signature(function, follow_wrapped=False)
        except (TypeError, ValueError):  # a built-in function
            return
        try:
            signature.bind(*args, **self._function.keywords)
        except TypeError as error:
            raise TypeError(f"{_name(function)} cannot be called as a job: {error}") from None

    async def __call__(self) -> Any:
        """Call the function for the current run."""
        if self._is_async:
            return await self._in_loop(self._function)
        try:
            result = await self._threads.call(current_job(), self._call_in_thread)
        except RuntimeError as error:
            if not (self._has_loop and _needs_loop(self._function.func, error)):
                raise
            logger.warning(
                "the function of the job %r has failed in a thread (%s), so it is called again, and"
                " from now on, in the event loop; make it an async def",
                current_job().key,
                error,
            )
        else:
            if not hasattr(result, "__await__"):
                return _check_result(result)
            if not self._has_loop:
                raise TypeError(
                    "a blocking member has no event loop to await the function's result"
                )
            self._is_async = True
            return await self._in_loop(lambda: result)
        self._is_async = True
        return await self._in_loop(self._function)

    def _call_in_thread(self) -> Any:
        with in_context(self._context):
            return self._function()


@contextmanager
def in_context(context: Context | None) -> Generator[None]:
    """Set the variables of the context in which a job was offered, but keep the current run."""
    run = current_job()
    for variable, value in context.items() if context else ():
        variable.set(value)
    with as_current(run):
        yield


async def await_outcome(function: Callable[[], Any]) -> Any:
    """Call a function for the current run, and await its result if that can be awaited."""
    run = current_job()
    run._has_started = True
    with exit_as_outcome(run):
        result = function()
        return await result if hasattr(result, "__await__") else _check_result(result)


def _is_unstarted(result: object) -> bool:
    """Return whether a function has only returned its work, instead of doing it."""
    return hasattr(result, "__await__") or isinstance(result, GeneratorType | AsyncGeneratorType)


def _check_result(result: object) -> Any:
    """Return the result of a plain function, unless a decorator has hidden a generator."""
    if _is_unstarted(result):
        raise TypeError("the function returned a generator, so it has done nothing")
    return result


def _name(function: Any) -> str:
    return getattr(function, "__qualname__", type(function).__name__)


def _needs_loop(function: Any, error: RuntimeError) -> bool:
    """Return whether a function has failed in a thread while it made something to be awaited.

    A future, as from ``asyncio.gather``, can be made only in the loop. A second call repeats what
    the function has done so far, so one that returns only constants does not get it.
    """
    returned = {"CALL"}
    if (code := getattr(inspect.unwrap(function), "__code__", None)) is not None:
        steps = pairwise(each.opname for each in dis.get_instructions(code))
        returned = {before for before, step in steps if step == "RETURN_VALUE"} - _CONSTANTS
    if "through trio.from_thread" in str(error):  # as in ``return report(cluster.members())``
        return any(each.startswith("CALL") for each in returned)
    return bool(returned) and any(words in str(error) for words in _NEEDS_LOOP)


def _seems_async(function: Any) -> bool:
    """Return whether a function is async, wraps one, or is a lambda that refers to async code."""
    while isinstance(function, partial):
        function = function.func
    found = _referents(function) if _is_plain(function) else []
    if any(map(_is_bridge, [function, *found])):
        return False
    if _is_async(function) or _is_async(type(function).__call__):
        return True
    if not (inspect.isfunction(function) and function.__name__ == "<lambda>"):
        return False
    if any(map(_is_async_library, found)):
        return True
    names = function.__code__.co_names
    found += [inspect.getattr_static(each, name, None) for each in found for name in names]
    return any(map(_is_async, found))


def _referents(function: FunctionType) -> list[Any]:
    """Return the globals, defaults and enclosed variables that a function refers to."""
    found = [function.__globals__.get(name) for name in function.__code__.co_names]
    found += function.__defaults__ or ()
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the variable has no value yet
            found.append(cell.cell_contents)
    return found


def _is_plain(function: Any) -> bool:
    return type(function) is FunctionType and not inspect.iscoroutinefunction(function)


def _is_bridge(function: Any) -> bool:
    return _is_plain(function) and not _BRIDGES.isdisjoint(function.__code__.co_names)


def _is_async(function: Any) -> bool:
    if not inspect.isroutine(function):  # reading an attribute of a lazy proxy has effects
        return type(function).__name__ == "AsyncMock"
    return any(map(inspect.iscoroutinefunction, (function, inspect.unwrap(function))))


def _is_async_library(value: object) -> bool:
    return type(value) is ModuleType and value.__name__ in ("asyncio", "trio", "anyio")


@contextmanager
def exit_as_outcome(run: JobRun) -> Generator[None]:
    """Take ``sys.exit()`` for the end of a run: a success with the code 0, and otherwise an error.

    A command of click or Django ends so. The caller of ``run_while_owner`` gets the exit itself.
    """
    try:
        yield
    except (SystemExit, BaseExceptionGroup) as caught:  # a nursery wraps the exit of its task
        error: Any
        error, others = BaseExceptionGroup("", [caught]).split(SystemExit)
        while error is not None and not isinstance(error, SystemExit):
            error = error.exceptions[0]
        if error is None or not run._outlives_exit or _is_program_ending(error):
            raise
        if error.code not in (0, None) or others is not None:
            raise RuntimeError(f"the function called sys.exit({error.code!r})") from caught


def _is_program_ending(error: SystemExit) -> bool:
    """Return whether an exit comes from a signal handler, or from a wait at interpreter exit."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    if threading.current_thread() is not threading.main_thread():
        return frames[-1].f_globals.get("__package__") == "trio_gossip._api.blocking"
    # A signal handler is passed the frame that it has interrupted.
    for outer, inner in pairwise(frames):
        for value in inner.f_locals.values():
            arguments = cast("tuple[object, ...]", value if type(value) is tuple else (value,))
            if any(each is outer for each in arguments):
                return True
    return False
