"""Presence under asyncio and with threads, on loopback."""

import asyncio
import threading
from contextlib import ExitStack

import pytest

from tests.cli.certificate_files import write_member
from trio_gossip import LocalProtocolError, Present, open_member, start_member
from trio_gossip._api.blocking import presence
from trio_gossip.services._presence import service, tables
from trio_gossip_transports import Keyring

pytestmark = pytest.mark.sockets


def test_on_asyncio_enter_needs_no_await_and_changes_end_with_the_member():
    async def main():
        async with (
            asyncio.timeout(60),
            open_member("a", "127.0.0.1:0") as a,
            open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
        ):
            with b.presence.changes("lobby") as lists:
                assert await anext(lists) == ()
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(lists), 0.01)
                with a.presence.enter_json("lobby", "ann", {"tab": 1}):
                    (ann,) = await anext(lists)
                    assert (ann.who, ann.member, ann.json()) == ("ann", "a", {"tab": 1})
                assert a.presence.list("lobby") == await anext(lists) == ()
            lists = b.presence.changes("empty")
            await anext(lists)
            waiting = asyncio.ensure_future(anext(lists, "ended"))
        assert await asyncio.wait_for(waiting, 60) == "ended"

    asyncio.run(main())


def test_with_threads_a_presence_block_may_outlive_its_member():
    with start_member("a", "127.0.0.1:0") as a, a.within(60).presence.changes("lobby") as lists:
        assert next(lists) == ()
        b = start_member("b", "127.0.0.1:0", join=[a.local.address])
        with b, b.presence.enter("lobby", "bob"):
            assert next(lists) == a.presence.list("lobby") == (Present("bob", "b", b""),)
            b.close()
            assert next(lists) == ()
        with pytest.raises(LocalProtocolError, match="stopped"), b.presence.enter("lobby", "late"):
            pass


def test_enter_does_not_wait_for_a_busy_member_and_list_then_shows_the_entry():
    with start_member("a", "127.0.0.1:0") as a, ExitStack() as blocks:
        block, released = a.presence.enter("lobby", "ann"), threading.Event()
        a._thread.soon(lambda: released.wait(60))
        blocks.enter_context(block)
        assert a._inside.presence.list("lobby") == ()
        released.set()
        assert a.presence.list("lobby") == (Present("ann", "a", b""),)


def test_with_threads_errors_are_raised_in_the_caller(monkeypatch):
    monkeypatch.setattr(tables, "ENTRIES_MAX", 20)
    monkeypatch.setattr(presence, "POSTED_MAX", 3)
    with start_member("a", "127.0.0.1:0") as a, ExitStack() as blocks:
        with pytest.raises(TypeError, match="who must be str"):
            blocks.enter_context(a.presence.enter("lobby", 7))
        for _ in range(20):
            blocks.enter_context(a.presence.enter("lobby", "ann"))
        with pytest.raises(LocalProtocolError, match="at most 20 presence"):
            blocks.enter_context(a.presence.enter("lobby", "ann"))
        a.leave()
        with pytest.raises(LocalProtocolError, match="has left"):
            blocks.enter_context(a.presence.enter("lobby", "ann"))


@pytest.mark.long
@pytest.mark.parametrize("protection", ["keys", "tls"])
def test_entries_arrive_by_datagram_and_by_stream_with_keys_and_with_tls(
    protection, tmp_path, monkeypatch
):
    # On a busy machine, a retry by datagram would overtake the stream with a part of the entries.
    monkeypatch.setattr(service, "RETRY_SECONDS", (5.0, 5.0))
    key = bytes(range(32))

    def start(name, *seeds):
        if protection == "keys":
            return start_member(name, "127.0.0.1:0", join=seeds, keyring=Keyring([key]))
        files = write_member(tmp_path, name)
        tls = {"tls_cert": files.certificate, "tls_key": files.key, "tls_ca": files.ca}
        return start_member(name, "127.0.0.1:0", join=seeds, tls_packets=True, **tls)

    with start("a") as a, ExitStack() as blocks:
        for number in range(200):
            blocks.enter_context(a.presence.enter("lobby", f"user-{number}"))
        with start("b", a.local.address) as b, b.within(60).presence.changes("lobby") as lists:
            assert next(filter(None, lists)) == a.presence.list("lobby")
            with a.presence.enter("lobby", "ann"):
                assert next(lists)[0] == Present("ann", "a", b"")
