"""``/calls`` adds up the workers that share an address, and names those that gave no figures."""

import json
import struct
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import pytest
import trio

from tests.web.workers import TOKEN, _settings, attach, wait_for, worker  # noqa: F401 - _settings is a fixture
from trio_gossip import AnswerError, Config, open_cluster
from trio_gossip._model.addresses import parse_address
from trio_gossip.web import _workers, serve_page
from trio_gossip_transports import MemoryNetwork

pytestmark = pytest.mark.sockets


async def get_calls(http, token=TOKEN):
    async with await trio.open_tcp_stream(*parse_address(http)) as stream:
        request = f"GET /calls HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\n\r\n"
        await stream.send_all(request.encode())
        response = b"".join([bytes(part) async for part in stream])
    head, _, body = response.partition(b"\r\n\r\n")
    status = int(head.split()[1])
    return json.loads(body) if status == 200 else status


@asynccontextmanager
async def dividing_worker(name, divisors, http="127.0.0.1:0"):
    async with (
        MemoryNetwork().transport("host") as transport,
        open_cluster(Config.local(name=name, cluster="shop"), transport) as cluster,
        serve_page(cluster, http) as page,
    ):

        @cluster.answers_json("divide")
        async def divide(number):
            return 1 / number

        for number in divisors:
            with suppress(AnswerError):
                await cluster.ask_json(name, "divide", number)
        yield page.split("/")[2]


@pytest.mark.long
async def test_the_calls_of_all_workers_are_added_up_also_during_a_scrape():
    async with dividing_worker("a", [1, 1]) as http, dividing_worker("b", [1, 0], http):
        await wait_for(http, {"a": 1, "b": 1})
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait_for, http, {"a": 1, "b": 1})
            table = await get_calls(http)
        assert await get_calls(http, token="wrong") == 401
    assert (table["workers"], table["missing"]) == (["a", "b"], [])
    assert [row["side"] for row in table["calls"]] == ["made", "served"]
    for row in table["calls"]:
        assert (row["name"], row["error_share"], row["is_failing"]) == ("divide", 0.25, True)
        assert row["last_error"] == "ZeroDivisionError"


@pytest.mark.parametrize("reply", [None, b"", b"[[1]]"])
async def test_a_worker_that_hangs_or_replies_nonsense_is_named(reply, nursery, monkeypatch):
    async def respond():
        await stream.receive_some()
        await stream.send_all(struct.pack("!I", len(reply)) + reply)

    async with worker("a") as http, AsyncExitStack() as stack:
        stream, _ = await attach(stack, http)
        if reply is None:
            monkeypatch.setattr(_workers, "SCRAPE_SECONDS", 0.01)
        else:
            nursery.start_soon(respond)
        table = await get_calls(http)
    assert (table["workers"], table["missing"]) == (["a"], ["other"])


@pytest.mark.long
async def test_a_worker_that_fails_every_call_is_named_by_the_one_that_serves_the_page():
    async with dividing_worker("a", [1] * 100) as http, dividing_worker("b", [0] * 3, http):
        await wait_for(http, {"a": 1, "b": 1})
        table = await get_calls(http)
    assert [row["failing_members"] for row in table["calls"]] == [["b"], ["b"]]
