"""A FastAPI application and, as a script, its worker. Neither mentions the instrumentor."""

import json
import os
import sys
from contextlib import asynccontextmanager

from fastapi import FastAPI
from opentelemetry import baggage, trace
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider

from tests.spans import row
from trio_gossip import open_member, start_member


class Appender(SpanProcessor):
    def on_end(self, span):
        with open(os.environ["SPANS"], "a") as file:
            file.write(json.dumps(row(span)) + "\n")


provider = TracerProvider()
provider.add_span_processor(Appender())
trace.set_tracer_provider(provider)


@asynccontextmanager
async def lifespan(app):
    async with open_member("web", "127.0.0.1:0", join=[os.environ["SEED"]]) as app.state.cluster:
        await app.state.cluster.wait_member("worker")
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/greet")
async def greet():
    return await app.state.cluster.ask_json("worker", "greet")


if __name__ == "__main__":
    with start_member("worker", "127.0.0.1:0") as cluster:

        @cluster.answers_json("greet")
        def handle(_):
            with trace.get_tracer("worker").start_as_current_span("lookup"):
                return f"hello {baggage.get_baggage('user')}"

        print(cluster.local.address, flush=True)
        sys.stdin.read()
