"""A member's lookups and file work wait neither for the program's threads nor for each other."""

import socket
import threading
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import assert_checkpoints, wait_all_tasks_blocked

from trio_gossip import open_member
from trio_gossip._util.blocking_work import (
    FILE_THREADS_MAX,
    LOOKUP_THREADS_MAX,
    file_threads,
    getaddrinfo,
    lookup_threads,
)

PATIENCE = 30


@pytest.fixture(autouse=True)
def names(monkeypatch):
    """Resolve every name to loopback, and provide the names that the system was asked for."""
    real = socket.getaddrinfo
    asked = []

    def look_up(host, port, family, kind, protocol, flags):
        if flags & socket.AI_NUMERICHOST:
            return real(host, port, family, kind, protocol, flags)
        assert threading.current_thread() is not threading.main_thread()
        asked.append(host)
        return real("127.0.0.1", port, family, kind, protocol, flags)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return asked


@asynccontextmanager
async def hung(threads, count):
    """Leave abandoned threads hanging until the block ends."""
    release = threading.Event()
    try:
        async with trio.open_nursery() as nursery:
            for _ in range(count):
                nursery.start_soon(threads.run, release.wait)
            await wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()
        with trio.fail_after(PATIENCE):
            yield
    finally:
        release.set()


@pytest.mark.long
@pytest.mark.sockets
async def test_a_member_joins_by_name_and_backs_up_while_the_default_limiter_is_full(tmp_path):
    limiter = trio.to_thread.current_default_thread_limiter()
    limiter.total_tokens = 1
    with trio.fail_after(PATIENCE):
        async with (
            limiter,
            open_member("a", "127.0.0.1:0", leave_linger=0, store=tmp_path / "a.db") as a,
            open_member("b", "127.0.0.1:0", leave_linger=0) as b,
        ):
            await a.join([f"b.example:{b.local.address.port}"])
            await a.backup(tmp_path / "copy.db")
    assert (tmp_path / "copy.db").exists()


@pytest.mark.long
async def test_hung_lookups_delay_neither_files_nor_addresses_nor_the_program(names):
    async with hung(lookup_threads, LOOKUP_THREADS_MAX):
        assert await file_threads.run(abs, -1) == 1
        assert await trio.to_thread.run_sync(abs, -1) == 1
        with assert_checkpoints():
            assert await getaddrinfo("127.0.0.1", 7946)
    assert not names


async def test_a_hung_disk_delays_no_lookup():
    async with hung(file_threads, FILE_THREADS_MAX):
        assert await getaddrinfo("a.example", 7946)


async def test_a_lookup_beyond_the_limit_waits_for_an_abandoned_thread(names):
    async with trio.open_nursery() as nursery, hung(lookup_threads, LOOKUP_THREADS_MAX):
        nursery.start_soon(getaddrinfo, "a.example", 7946)
        await wait_all_tasks_blocked()
        assert lookup_threads._limiter.get().statistics().tasks_waiting == 1
        assert not names
    assert names == ["a.example"]


async def test_a_custom_resolver_gets_the_lookup_and_stays_set(names):
    resolver = AsyncMock()
    trio.socket.set_custom_hostname_resolver(resolver)
    assert await getaddrinfo("a.example", 7946) is resolver.getaddrinfo.return_value
    assert trio.socket.set_custom_hostname_resolver(None) is resolver
    assert not names


async def test_an_international_name_is_encoded_by_idna_2008(names):
    await getaddrinfo("faß.example", 7946)
    assert names == [b"xn--fa-hia.example"]  # IDNA 2003 gives "fass.example"


async def test_an_unusable_address_is_not_looked_up_as_a_name(monkeypatch):
    system = Mock(side_effect=socket.gaierror(socket.EAI_FAMILY, "not supported"))
    monkeypatch.setattr(socket, "getaddrinfo", system)
    with pytest.raises(socket.gaierror, match="not supported"):
        await getaddrinfo("::1", 7946)
    system.assert_called_once()
