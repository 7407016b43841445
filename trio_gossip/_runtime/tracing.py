"""The hooks through which calls and jobs are traced. ``trio_gossip.tracing`` implements them.

Each hook first tests ``TRACING.tracer``, so that nothing else runs without tracing.
"""

from __future__ import annotations

from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final, Protocol, TypeVar

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator

    from trio_gossip._model.members import Member

Result = TypeVar("Result")


class Span(Protocol):
    """A call or a job's run. Its methods never raise, and may be called from any thread."""

    def attach(self) -> Callable[[], None]:
        """Make this the parent of new spans, and return a function that undoes that."""
        ...

    def fields(self) -> dict[str, str]:
        """Return the trace context for the server."""
        ...

    def set_server(self, member: Member) -> None:
        """Record the member that is called."""

    def end(self, outcome: str, error: BaseException | None = None) -> None:
        """End the span, unless it has ended."""


class Tracer(Protocol):
    """A source of spans."""

    def capture(self) -> Callable[[], object]:
        """Return a function that makes the present trace context that of another task."""
        ...

    def start_client(self, name: str) -> Span:
        """Start the span of an outgoing call, as a child of the current span."""
        ...

    def start_server(self, name: str, local: Member, caller: str, fields: dict[str, str]) -> Span:
        """Start the span of an incoming call, as a child of the span in ``fields``."""
        ...

    def no_span(self) -> Span:
        """Return a span that records nothing, and in which each new span starts a trace."""
        ...

    def start_job(self, key: str, member: str, period: float | None) -> Span:
        """Start the span of a job's run, as the root of a trace."""
        ...


class _Tracing:
    """The tracer of all members in this process, if there is one."""

    def __init__(self) -> None:
        self.tracer: Tracer | None = None


TRACING: Final = _Tracing()

CLIENT_SPAN: Final[ContextVar[Span | None]] = ContextVar("client span", default=None)
"""The span of the call that this task is making. It covers all attempts of that call."""


@contextmanager
def client_span(name: str) -> Generator[None]:
    """Run a block in the span of a call, which is started unless an outer block has done so.

    The first error ends the span. Only the outermost block reports success, because it may still
    find that the response does not fit.
    """
    if (tracer := TRACING.tracer) is None:
        yield
        return
    outer = CLIENT_SPAN.get()
    span = outer or tracer.start_client(name)
    outcome = "cancelled"
    before = CLIENT_SPAN.set(span)
    try:
        yield
        outcome = "answered"
    except Exception as error:
        span.end("failed", error)
        raise
    finally:
        if outer is None:
            span.end(outcome)
        CLIENT_SPAN.reset(before)


async def trace_call(name: str, call: Awaitable[Result]) -> Result:
    """Await a call in its client span."""
    with client_span(name):
        return await call


async def call_in_trace(
    attach: Callable[[], object], function: Callable[[], Awaitable[Result]]
) -> Result:
    """Call a function in a captured trace context, which the task keeps."""
    attach()
    return await function()
