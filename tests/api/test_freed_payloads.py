"""However a call ends, both members free its payloads without the garbage collector.

Python collects by the number of new objects and not by bytes, so a reference cycle would keep a
large request for hundreds of calls. Both members run in this process, and the payloads and their
copies are recognised by their size.
"""

import asyncio
import gc
import inspect
import logging
import threading
import time
import tracemalloc
from contextlib import AsyncExitStack, suppress
from functools import cache

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import (
    AnswerError,
    Call,
    CallTimeoutError,
    GossipError,
    PeerUnreachableError,
    QuestionRefusedError,
    StreamCall,
    open_member,
    start_member,
)

pytestmark = [pytest.mark.sockets, pytest.mark.long]

SIZE = 100_000
PATIENCE = 10
SOON = 0.02
TAG = "role=server"
BACKENDS = ("trio", "asyncio", "threads")
FORMS = ("bytes", "json", "typed")
STREAMS = ("stream", "stream_any", "stream_owner")
METHODS = ("ask", "ask_any", "ask_any waiting", "ask_owner", "ask_all", *STREAMS)
OUTCOMES = {
    "answered": None,
    "raised": AnswerError,
    "raised in a group": AnswerError,
    "declared": (KeyError, AnswerError),
    "unsendable": AnswerError,
    "unfit request": AnswerError,
    "unfit response": AnswerError,
    "refused": (QuestionRefusedError, CallTimeoutError),  # a waiting call waits for the handler
    "no member": GossipError,
    "bad timeout": (TypeError, ValueError, GossipError),
    "timed out": CallTimeoutError,
    "cancelled": (TimeoutError, trio.TooSlowError),
    "left early": None,
    "raised in the block": ZeroDivisionError,
    "busy": (QuestionRefusedError, CallTimeoutError),
    "too large": QuestionRefusedError,
    "lost": PeerUnreachableError,
}


def count_payloads():
    return sum(SIZE <= trace.size < SIZE + 200 for trace in tracemalloc.take_snapshot().traces)


async def result_of(value):
    return await value if inspect.isawaitable(value) else value


async def enter(stack, block):
    """Enter a block of either kind."""
    with suppress(TypeError):
        return await stack.enter_async_context(block)
    return stack.enter_context(block)


def respond(form, outcome):
    if outcome == "raised":
        raise ValueError("no")
    if outcome == "raised in a group":
        raise ExceptionGroup("tasks", [ValueError("no")])
    if outcome == "declared":
        raise KeyError("no")
    if outcome == "unsendable":
        return object()
    return bytes(SIZE) if form == "bytes" else "x" * SIZE


@cache  # declaring a call takes longer than making it
def name_of(form, outcome, is_stream, request=str, response=str):
    name = f"{form}.{outcome}.{is_stream}".replace(" ", "-")
    declare = StreamCall if is_stream else Call
    return declare(name, request, response, errors=[KeyError]) if form == "typed" else name


def is_possible(method, form, outcome):
    if outcome in ("declared", "unfit request") and form != "typed":
        return False
    if outcome == "unfit response" and form == "bytes":
        return False
    if method in STREAMS:
        return form != "json"
    if method == "ask_all":
        return outcome != "no member"
    return outcome not in ("left early", "raised in the block")


def cases_for(backend):
    """Yield each method with each outcome. The forms take turns, in another order on each backend.

    So every backend meets each form with each method, and every possible case runs on some backend.
    Each form raises its own errors about a response, so those outcomes get all forms.
    """
    for row, outcome in enumerate(OUTCOMES, BACKENDS.index(backend)):
        for turn, method in enumerate(METHODS, row):
            forms = [form for form in FORMS if is_possible(method, form, outcome)]
            if forms and outcome not in ("unsendable", "unfit response"):
                forms = [forms[turn % len(forms)]]
            for form in forms:
                yield method, form, outcome


class Pair:
    """A caller and a server. Blocking members are driven from a coroutine too."""

    def __init__(self, backend):
        self.backend = backend
        self.call_ended = threading.Event()
        self.caller = None
        self.server = None

    async def open(self, stack):
        start = start_member if self.backend == "threads" else open_member
        self.server = await enter(stack, start("server", "127.0.0.1:0", tags={"role": "server"}))
        seeds = [self.server.local.address]
        self.caller = await enter(stack, start("caller", "127.0.0.1:0", join=seeds))
        await result_of(self.caller.wait_member("server"))
        for form in FORMS:
            for outcome in OUTCOMES.keys() - {"refused"}:
                self.register(form, outcome)
        self.server.answers("ping")(self.ping_in_thread if start is start_member else self.ping)

        for name, handler in self.rpc_server().by_name.items():
            if ".busy." in name:
                handler.free = 0

    def rpc_server(self):
        inside = self.server if self.backend == "trio" else self.server._inside
        return driver_of(inside).features.rpc_server

    def cut_connections(self):
        for connection in list(self.rpc_server().connections):
            if self.backend == "trio":
                connection.pump.scope.cancel()
            else:
                self.server._thread.soon(connection.pump.scope.cancel)

    async def ping(self, _):
        pass

    def ping_in_thread(self, _):
        pass

    def register(self, form, outcome):
        hangs = outcome in ("timed out", "cancelled", "lost")

        async def answer(request):
            if outcome == "lost":
                self.cut_connections()
            if hangs:
                await (trio if self.backend == "trio" else asyncio).Event().wait()
            return respond(form, outcome)

        async def generate(request):
            yield respond(form, "answered")
            yield await answer(request)
            while outcome == "left early":
                yield respond(form, outcome)

        def answer_in_thread(request):
            if outcome == "lost":
                self.cut_connections()
            if hangs:
                self.call_ended.wait(PATIENCE)
            return respond(form, outcome)

        def generate_in_thread(request):
            yield respond(form, "answered")
            yield answer_in_thread(request)
            while outcome == "left early":
                yield respond(form, outcome)

        in_thread = self.backend == "threads"
        answers = self.server.answers_json if form == "json" else self.server.answers
        request = int if outcome == "unfit request" else str
        answers(name_of(form, outcome, False, request))(answer_in_thread if in_thread else answer)
        if form != "json":
            name = name_of(form, outcome, True, request)
            answers(name)(generate_in_thread if in_thread else generate)

    async def call(self, caller, kind, form, outcome):
        """Make a call. Return the type of the error that `ask_all` reports, if there is one."""
        method, _, waits = kind.partition(" ")
        tag = "role=none" if outcome == "no member" else TAG
        target = tag.removeprefix("role=") if method in ("ask", "stream") else tag
        options = {}
        if method.endswith("owner"):
            options["tag"] = tag
        if waits:
            options["wait"] = True
        if outcome == "timed out" or (waits and outcome in ("refused", "no member", "busy")):
            options["timeout"] = SOON
        if outcome == "bad timeout":
            options["timeout"] = "soon"
        response = int if outcome == "unfit response" else str
        name = name_of(form, outcome, method in STREAMS, response=response)
        if outcome == "unfit response" and form == "json":
            name = name_of("bytes", outcome, False)
        function = getattr(caller, f"{method}_json" if form == "json" else method)
        payload = respond(form, "answered")
        self.rpc_server().payload_max = SIZE // 2 if outcome == "too large" else 2 * SIZE
        call = function(target, name, payload, **options)
        if method not in ("ask_all", *STREAMS):
            await result_of(call)
            return None

        # No exit stack: its frames form a cycle with the errors that pass through it.
        if self.backend == "threads":
            with call as items:
                for _ in items:
                    if outcome == "left early":
                        break
                    if outcome == "raised in the block":
                        raise ZeroDivisionError
        else:
            async with call as items:
                async for _ in items:
                    if outcome == "left early":
                        break
                    if outcome == "raised in the block":
                        raise ZeroDivisionError
        return type(items.missing["server"]) if method == "ask_all" and items.missing else None

    async def error_type(self, method, form, outcome):
        """Make a call, and return only its error's type, since the error may hold the payload."""
        self.call_ended.clear()
        try:
            if outcome != "cancelled":
                return await self.call(self.caller, method, form, outcome)
            if self.backend == "threads":
                return await self.call(self.caller.within(SOON), method, form, outcome)
            if self.backend == "trio":
                with trio.fail_after(SOON):
                    return await self.call(self.caller, method, form, outcome)
            async with asyncio.timeout(SOON):
                return await self.call(self.caller, method, form, outcome)
        except Exception as error:
            return type(error)
        finally:
            self.call_ended.set()

    async def check_freed(self, case):
        """Wait until no payload is left. The handler may end later than the call."""
        deadline = time.monotonic() + PATIENCE
        while True:
            await result_of(self.caller.ask("server", "ping"))
            if not count_payloads():
                return
            assert time.monotonic() < deadline, f"a payload is kept after {case}"


@pytest.fixture
def without_collector(monkeypatch):
    monkeypatch.setattr("trio_gossip._runtime.rpc.server.STARTUP_SECONDS", 0)
    # pytest's handlers would keep the records, and with them the tracebacks.
    monkeypatch.setattr(logging.Logger, "callHandlers", lambda *_: None)
    gc.disable()
    yield
    tracemalloc.stop()
    gc.enable()


def run(backend, scenario):
    async def main():
        async with AsyncExitStack() as stack:
            pair = Pair(backend)
            await pair.open(stack)
            await scenario(pair)

    if backend == "trio":
        trio.run(main)
    elif backend == "asyncio":
        asyncio.run(main())
    else:
        with pytest.raises(StopIteration):  # with blocking members, nothing suspends it
            main().send(None)


@pytest.mark.parametrize("backend", BACKENDS)
def test_every_outcome_of_every_call_frees_its_payloads(backend, without_collector):
    async def scenario(pair):
        tracemalloc.start()
        for method, form, outcome in cases_for(backend):
            tracemalloc.clear_traces()
            raised = await pair.error_type(method, form, outcome)
            expected = OUTCOMES[outcome]
            is_expected = (
                issubclass(raised, expected) if raised and expected else raised is expected
            )
            assert is_expected, (method, form, outcome, raised)
            await pair.check_freed((method, form, outcome))

    run(backend, scenario)


@pytest.mark.parametrize("backend", BACKENDS)
def test_the_log_keeps_the_traceback_of_a_handler(backend, caplog):
    async def scenario(pair):
        await pair.error_type("ask", "typed", "raised")

    run(backend, scenario)
    assert "in answer" in caplog.text
    assert "in respond" in caplog.text
