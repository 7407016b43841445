"""A recorder of OpenTelemetry spans."""

from contextlib import contextmanager

from opentelemetry import baggage, context
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

from trio_gossip.tracing import TrioGossipInstrumentor


def label(span):
    return span.name if span.kind is SpanKind.INTERNAL else f"{span.kind.name.lower()} {span.name}"


def row(span):
    """Return a span's id, its parent's id and its label. The ids include that of the trace."""
    own, parent = (
        each and f"{each.trace_id}/{each.span_id}" for each in (span.context, span.parent)
    )
    return own, parent, label(span)


def paths(rows):
    """Return the path from the root to each span without children. A missing parent is "?"."""
    known = {own: (parent, name) for own, parent, name in rows}

    def path(own):
        parent, name = known.get(own, (None, "?"))
        return f"{path(parent)} > {name}" if parent else name

    return sorted(map(path, known.keys() - {parent for parent, _ in known.values()}))


class Spans(InMemorySpanExporter):
    def __init__(self):
        super().__init__()
        self.provider = TracerProvider(shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self))
        self.span = self.provider.get_tracer("test").start_as_current_span

    def of(self, kind):
        return [span for span in self.get_finished_spans() if span.kind is kind]

    def attributes(self, name):
        return [span.attributes.get(name) for span in self.get_finished_spans()]

    def paths(self):
        return paths(map(row, self.get_finished_spans()))

    def errors(self):
        failed = (s for s in self.get_finished_spans() if s.status.status_code is StatusCode.ERROR)
        return {label(span): span.attributes["error.type"] for span in failed}


@contextmanager
def record_spans():
    spans = Spans()
    TrioGossipInstrumentor().instrument(tracer_provider=spans.provider)
    try:
        yield spans
    finally:
        TrioGossipInstrumentor().uninstrument()


@contextmanager
def with_baggage(name, value):
    token = context.attach(baggage.set_baggage(name, value))
    try:
        yield
    finally:
        context.detach(token)
