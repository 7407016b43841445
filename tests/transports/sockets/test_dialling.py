"""What a dial does to its socket before it connects, on sockets that send nothing."""

import errno
import socket
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.transports.sockets.helpers import LOOPBACK, pretend_platform
from trio_gossip._model.addresses import Address
from trio_gossip_transports import open_socket_transport
from trio_gossip_transports._sockets import dial as dialling

LAN = ("10.0.0.1", 7946)
LAN6 = ("fe80::1", 7946, 0, 3)
NO_PORT = (socket.IPPROTO_IP, dialling._IP_BIND_ADDRESS_NO_PORT, 1)


class Unconnected(trio.socket.SocketType):
    """A socket that records what is done to it, and whose connection fails."""

    def __init__(self, log):
        self._log = log

    def fileno(self):
        return 0

    def setsockopt(self, *option):
        self._log.options.append(option)
        raise OSError(errno.ENOPROTOOPT, "an old kernel")

    async def bind(self, address):
        self._log.sources.append(address)
        raise OSError(errno.EADDRNOTAVAIL, "the host has lost this address")

    async def connect(self, address):
        self._log.targets.append(address)
        await self._log.connect()

    def close(self):
        self._log.closed += 1


@pytest.fixture
async def log(monkeypatch):
    async def refuse():
        raise ConnectionRefusedError(errno.ECONNREFUSED, "made up")

    log = SimpleNamespace(options=[], sources=[], targets=[], closed=0, connect=refuse)
    trio.socket.set_custom_socket_factory(SimpleNamespace(socket=lambda *_: Unconnected(log)))
    monkeypatch.setattr(dialling, "close_in_children", lambda _: None)
    return log


async def fail_to_dial(host, source=None, port=7000, **options):
    with pytest.raises(ConnectionRefusedError, match="made up"):
        await dialling.dial(Address(host, port), source, **options)


@pytest.mark.parametrize(
    ("source", "target", "sources"),
    [
        (LAN, "10.0.0.2", [("10.0.0.1", 0)]),
        (LAN, "::ffff:10.0.0.2", [("10.0.0.1", 0)]),
        (LAN6, "fd00::2", [("fe80::1", 0, 0, 3)]),
        (("127.0.0.2", 7946), LOOPBACK, [("127.0.0.2", 0)]),
        (LAN, "fd00::2", []),
        (LAN6, "10.0.0.2", []),
        (LAN, LOOPBACK, []),
        ((LOOPBACK, 7946), "10.0.0.2", []),
    ],
)
async def test_the_source_is_tried_only_if_the_target_can_reach_it_and_may_be_lost(
    log, source, target, sources
):
    await fail_to_dial(target, source)
    assert log.sources == sources
    assert log.closed == 1


async def test_a_transport_on_all_interfaces_leaves_the_source_to_the_system(log):
    async with await open_socket_transport("0.0.0.0", 0) as ours:
        with pytest.raises(ConnectionRefusedError, match="made up"):
            await ours.open_stream(Address("10.0.0.2", 7000))
    assert log.sources == []


@pytest.mark.parametrize(("platform", "options"), [("linux", [NO_PORT]), ("darwin", [])])
async def test_only_linux_defers_the_choice_of_the_source_port(log, monkeypatch, platform, options):
    pretend_platform(monkeypatch, dialling, platform)
    await fail_to_dial("10.0.0.2", LAN)
    assert log.options == options


@pytest.mark.parametrize(("host", "calls"), [(LOOPBACK, 1), ("::1", 1), ("10.0.0.2", 0)])
async def test_windows_repeats_a_connection_request_except_on_loopback(
    log, monkeypatch, host, calls
):
    limited = []
    pretend_platform(monkeypatch, dialling, "win32")
    monkeypatch.setattr(dialling, "connect_only_once", limited.append, raising=False)
    await fail_to_dial(host)
    assert len(limited) == calls


async def test_only_valid_ports_are_dialled(log):
    for port in (1, 65_535):
        await fail_to_dial(LOOPBACK, port=port)
    for port in (0, 65_536):
        with pytest.raises(OSError, match="invalid port"):
            await dialling.dial(Address(LOOPBACK, port))
    assert log.targets == [(LOOPBACK, 1), (LOOPBACK, 65_535)]


async def test_a_name_without_addresses_is_unreachable(monkeypatch):
    async def look_up(*_):
        return []

    monkeypatch.setattr(dialling, "look_up", look_up)
    with pytest.raises(OSError, match="resolves to no address") as caught:
        await dialling.dial(Address("name", 7000))
    assert caught.value.errno == errno.EADDRNOTAVAIL


async def test_a_refusal_during_cancellation_is_still_a_plain_error(log):
    refuse = log.connect

    async def cancel_and_refuse():
        scope.cancel()
        with trio.CancelScope(shield=True):
            await wait_all_tasks_blocked()
        await refuse()

    log.connect = cancel_and_refuse
    with trio.CancelScope() as scope:
        await fail_to_dial(LOOPBACK, tests_port=True)
    assert not scope.cancelled_caught


async def test_a_bug_while_testing_the_port_is_not_hidden_by_a_refusal(
    log, monkeypatch, autojump_clock
):
    refuse = log.connect

    async def refuse_late():
        try:
            await trio.sleep_forever()
        finally:
            await refuse()

    log.connect = refuse_late
    monkeypatch.setattr(dialling, "is_vacant", lambda address: {}[address])
    with pytest.raises(ExceptionGroup) as caught:
        await dialling.dial(Address(LOOPBACK, 7000), tests_port=True)
    assert {type(error) for error in caught.value.exceptions} == {KeyError, ConnectionRefusedError}
    assert log.closed == 1
