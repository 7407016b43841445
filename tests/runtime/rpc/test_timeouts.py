"""A timeout counts against the member that did not respond. The caller's own faults do not."""

import asyncio
from contextlib import suppress

import pytest
import trio

from tests.spans import record_spans
from trio_gossip import AnswerError, Call, CallTimeoutError, open_member
from trio_gossip._api.blocking.bridge import ThreadBridge
from trio_gossip._runtime.rpc.outliers import Outliers

pytestmark = pytest.mark.long


@pytest.fixture
def blamed(monkeypatch):
    names = []
    monkeypatch.setattr(Outliers, "record_error", lambda _, name, *__: names.append(name))
    return names


@pytest.mark.parametrize(
    ("payload", "seconds", "counter", "expected"),
    [
        (b"9", 1, "ask_timed_out", ["a"]),
        (b"9", 3, "ask_withdrawn", []),
        (b"[]", 1, "ask_invalid", []),
    ],
)
async def test_only_a_timeout_counts_against_the_member(
    gossip_network, blamed, payload, seconds, counter, expected
):
    async with gossip_network.cluster("a") as a:
        a.answers(Call("sleep", int, None))(trio.sleep)
        with trio.move_on_after(2), suppress(CallTimeoutError, AnswerError):
            await a.ask_any(None, "sleep", payload, timeout=seconds)
        counters = a.statistics().engine.counters
        assert {k: n for k, n in counters.items() if k.startswith("ask_")} == {counter: 1}
        assert blamed == expected


@pytest.mark.sockets
def test_the_fast_path_keeps_each_deadline(monkeypatch, blamed):
    async def main():
        async with asyncio.timeout(30), open_member("a", "127.0.0.1:0") as a:
            a.answers_json("sleep", limit=1)(asyncio.sleep)
            with monkeypatch.context() as patch:
                patch.delattr(ThreadBridge, "spawn")
                await a.ask_json("a", "sleep", 0, timeout=600)
            with pytest.raises(CallTimeoutError):
                await a.ask_any_json(None, "sleep", 600, timeout=0.02)
            assert (blamed, a.statistics().engine.counters["ask_timed_out"]) == (["a"], 1)
            with pytest.raises(TypeError, match=r"Cluster\.ask.*'wait'"):
                a.ask("a", "sleep", wait=True)

    asyncio.run(main())


@pytest.mark.sockets
@pytest.mark.parametrize("run", [trio.run, lambda main: asyncio.run(main())])
@pytest.mark.parametrize("method", ["ask", "ask_owner"])
def test_a_response_that_does_not_fit_is_an_error_of_the_client_span(run, method):
    async def echo(value):
        return value

    async def main():
        async with open_member("a", "127.0.0.1:0") as a:
            a.answers_json("echo")(echo)
            with pytest.raises(AnswerError):
                await getattr(a, method)("a", Call("echo", str, int), "text")

    with record_spans() as spans:
        run(main)
        assert spans.paths() == ["client echo > server echo"]
        assert spans.errors() == {"client echo": "trio_gossip.AnswerError"}
