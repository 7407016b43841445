"""OpenTelemetry spans for calls and jobs. This needs the ``opentelemetry`` extra."""

from __future__ import annotations

from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from opentelemetry import context, propagate, trace
from opentelemetry.context import Context
from opentelemetry.trace import SpanKind, StatusCode

from trio_gossip._model.errors import AnswerError, CallTimeoutError
from trio_gossip._process.libraries import is_tracing_suppressed
from trio_gossip._runtime.tracing import TRACING
from trio_gossip._util.logs import get_logger
from trio_gossip._util.version import VERSION

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Generator

    from trio_gossip._model.members import Member

__all__ = ["TrioGossipInstrumentor"]

logger = get_logger("trio_gossip.tracing")

_SCHEMA_URL: Final = "https://opentelemetry.io/schemas/1.45.0"

_ERROR_OUTCOMES: Final = {
    SpanKind.CLIENT: ("failed", "invalid", "timed_out", "cancelled"),  # as in gRPC
    SpanKind.SERVER: ("failed",),
    SpanKind.INTERNAL: ("raised", "timed_out"),
}
"""The outcomes that give a span the error status. A job's span has the kind ``INTERNAL``."""


class TrioGossipInstrumentor:
    """Trace the calls and jobs of all members in this process, including those that are open.

    It has the methods of OpenTelemetry's ``BaseInstrumentor``, which the API package lacks.

    ``ask_all`` makes a client span and a server span for each member. After a timeout, a
    cancellation or a value that does not fit its type, only the client span has the error status.
    The spans of ``ask_all`` and of the JSON methods end before the response is decoded. A scheduled
    job's span has the error status if the run raises or times out, but not if it is stopped.

    The global propagator's fields, including baggage, travel with a request. A trace does not
    continue into a member that has tracing off, through a Serf query, or from a call inside
    OpenTelemetry's ``suppress_instrumentation``. Each top-level span in a singleton job starts a
    new trace.
    """

    @property
    def is_instrumented_by_opentelemetry(self) -> bool:
        """Return whether tracing is on."""
        return TRACING.tracer is not None

    def instrumentation_dependencies(self) -> Collection[str]:
        """Return no requirements, because this class comes with the library that it traces."""
        return ()

    def instrument(self, *, tracer_provider: trace.TracerProvider | None = None, **_: Any) -> None:
        """Turn tracing on, with the global tracer provider unless another is given."""
        if TRACING.tracer is not None:
            logger.warning("tracing is already on; call uninstrument() to change its provider")
            return
        tracer = trace.get_tracer("trio_gossip", VERSION, tracer_provider, _SCHEMA_URL)
        TRACING.tracer = _Tracer(tracer)

    def uninstrument(self, **_: Any) -> None:
        """Turn tracing off. Spans that have started still end."""
        TRACING.tracer = None


@contextmanager
def _logging_errors() -> Generator[None]:
    """Keep the error of a sampler, span processor or propagator from stopping the member."""
    try:
        yield
    except Exception:
        logger.exception("OpenTelemetry raised an error; the call or job continues")


class _Span:
    """An OpenTelemetry span, with the context in which it is current."""

    def __init__(self, span: trace.Span, parent: Context, kind: SpanKind) -> None:
        self._span = span
        self._kind = kind
        self._has_ended = False
        self._context = trace.set_span_in_context(span, parent)

    def attach(self) -> Callable[[], None]:
        """Make this span the current one, and return a function that undoes that."""
        token = context.attach(self._context)
        return partial(context.detach, token)

    def fields(self) -> dict[str, str]:
        """Return the trace context that travels with a request."""
        fields: dict[str, str] = {}
        with _logging_errors():
            propagate.inject(fields, self._context)
        return fields

    def set_server(self, member: Member) -> None:
        self._span.set_attributes(_describe_server(member))

    def end(self, outcome: str, error: BaseException | None = None) -> None:
        """Record the outcome and end the span. Only the first call counts.

        For a caller's span, ``error`` overrides ``outcome``.
        """
        if self._has_ended or not self._span.is_recording():
            return
        span = self._span
        self._has_ended = True
        is_client = self._kind is SpanKind.CLIENT
        is_job = self._kind is SpanKind.INTERNAL
        if error is not None and is_client:
            outcome = _client_outcome(error)
        span.set_attribute("trio_gossip.job.outcome" if is_job else "rpc.status_code", outcome)
        if outcome in _ERROR_OUTCOMES[self._kind]:
            with _logging_errors():
                self._set_error(outcome, error)
        # A separate block, so that the span ends even if its error could not be recorded.
        with _logging_errors():
            span.end()

    def _set_error(self, outcome: str, error: BaseException | None) -> None:
        span = self._span
        if error is None:
            span.set_attribute("error.type", outcome)
            span.set_status(StatusCode.ERROR, None)
            return
        span.set_attribute("error.type", _type_name(error))
        span.set_status(StatusCode.ERROR, str(error))
        # A caller's error is raised to the program. That of a handler or a job ends here.
        if self._kind is not SpanKind.CLIENT:
            span.record_exception(error)


def _client_outcome(error: BaseException) -> str:
    if isinstance(error, AnswerError):
        if error._fields:  # pyright: ignore[reportPrivateUsage] - private to the package
            return "declared"  # only a declared error has fields, and it counts as an answer
        if error._is_invalid_request:  # pyright: ignore[reportPrivateUsage] - private to the package
            return "invalid"
        return "failed"
    return "timed_out" if isinstance(error, CallTimeoutError) else "failed"


def _type_name(error: BaseException) -> str:
    return f"{type(error).__module__}.{type(error).__qualname__}".removeprefix("builtins.")


def _describe_server(member: Member) -> dict[str, Any]:
    host = member.address.host
    port = member.address.port
    return {"server.address": host, "server.port": port, "trio_gossip.member": member.name}


class _Tracer:
    """The source of spans for calls and jobs, which ``TRACING`` holds while tracing is on.

    The spans of calls follow OpenTelemetry's semantic conventions for RPC. Jobs have no such
    conventions, so their attributes start with ``trio_gossip``.
    """

    def __init__(self, tracer: trace.Tracer) -> None:
        self._tracer = tracer

    def capture(self) -> Callable[[], object]:
        """Return a function that makes the present context current in another task or thread."""
        return partial(context.attach, context.get_current())

    def start_client(self, name: str) -> _Span:
        """Start the caller's span, as a child of the current span, unless it is suppressed."""
        if is_tracing_suppressed():
            return self.no_span()
        return self._start(name, context.get_current(), SpanKind.CLIENT, {})

    def start_server(self, name: str, local: Member, caller: str, fields: dict[str, str]) -> _Span:
        """Start a handler's span, as a child of the span that the request's ``fields`` name."""
        parent = Context()
        with _logging_errors():
            parent = propagate.extract(fields, parent)
        attributes = {**_describe_server(local), "trio_gossip.caller": caller}
        return self._start(name, parent, SpanKind.SERVER, attributes)

    def no_span(self) -> _Span:
        """Return a span that records nothing, and whose context belongs to no trace."""
        return _Span(trace.INVALID_SPAN, Context(), SpanKind.INTERNAL)

    def start_job(self, key: str, member: str, period: float | None) -> _Span:
        """Start the span of one run of a job, as the root of a new trace."""
        attributes: dict[str, Any] = {"trio_gossip.job.key": key, "trio_gossip.member": member}
        if period is not None:
            attributes["trio_gossip.job.period"] = period
        return self._start(f"job {key}", Context(), SpanKind.INTERNAL, attributes)

    def _start(
        self, name: str, parent: Context, kind: SpanKind, attributes: dict[str, Any]
    ) -> _Span:
        """Start a span. If OpenTelemetry raises an error, return one that records nothing."""
        is_call = kind is not SpanKind.INTERNAL
        if is_call:
            attributes |= {"rpc.system.name": "trio_gossip", "rpc.method": name}
        span: trace.Span = trace.INVALID_SPAN
        with _logging_errors():
            span = self._tracer.start_span(name, parent, kind, attributes)
        return _Span(span, parent, kind)
