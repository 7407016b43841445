"""A huge argument is refused cheaply, and its error quotes only the start."""

import inspect
import tracemalloc

import pytest
import trio

from trio_gossip import ConfigError, LocalProtocolError, QuestionRefusedError

LONG = "x" * 10_000

MISTAKES = {
    "a handler's name": lambda a: a.answers(LONG),
    "the member of a call": lambda a: a.ask(LONG, "name", b""),
    "the member of a datagram": lambda a: a.send(LONG, b""),
    "the member of a message": lambda a: a.send_reliable(LONG, b""),
    "the tag of a call": lambda a: a.ask_any({"role": LONG}, "name", b""),
    "the tag of an owner": lambda a: a.ask_owner("key", "name", b"", tag=LONG),
    "the tag of a job": lambda a: a.trigger_job("job", tag=LONG),
    "a tag that is no text": lambda a: a.update_tags({"role": LONG.encode()}),
    "tags that are no mapping": lambda a: a.update_tags(LONG),
    "a cron expression": lambda a: a.add_cron("job", LONG, trio.sleep, 0),
    "a zone": lambda a: a.add_cron("job", "0 3 * * *", trio.sleep, 0, tz=LONG),
    "a count": lambda a: a.owners("key", LONG),
    "a flag": lambda a: a.add_singleton("job", trio.sleep, 0, sticky=LONG),
}


@pytest.mark.parametrize("mistake", MISTAKES)
async def test_an_error_quotes_only_the_start_of_a_long_input(gossip_network, mistake):
    async def call(a):
        result = MISTAKES[mistake](a)
        if inspect.isawaitable(result):
            await result

    errors = (ConfigError, LocalProtocolError, QuestionRefusedError, TypeError)
    async with gossip_network.cluster("a") as a:
        with pytest.raises(errors, match=r"xxx\.\.\.") as caught:
            await call(a)
    assert len(str(caught.value)) < 500


async def test_an_error_quotes_the_longest_name_of_a_member_whole(gossip_network):
    name = "x" * 255
    async with gossip_network.cluster("a") as a:
        with pytest.raises(LocalProtocolError, match=f"'{name}' is not"):
            a.send(name, b"")


@pytest.mark.long
@pytest.mark.parametrize(
    ("wire", "method"),
    [
        *[(wire, "broadcast") for wire in ("native", "memberlist", "serf")],
        *[(wire, "send") for wire in ("native", "memberlist")],
    ],
)
async def test_an_oversized_payload_is_refused_without_a_copy(gossip_network, wire, method):
    payload = bytes(4_000_000)
    async with gossip_network.clusters("a", "b", wire=wire) as (a, _):
        arguments = ("b", payload) if method == "send" else (payload,)
        options = {"name": "event"} if wire == "serf" else {}
        tracemalloc.start()
        try:
            with pytest.raises(LocalProtocolError, match="4000000 bytes"):
                getattr(a, method)(*arguments, **options)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak < len(payload) / 2
