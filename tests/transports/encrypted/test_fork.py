"""Tests that a process which is forked without Python's hooks, as by uWSGI, repeats no nonce."""

import ctypes
import os
import pickle
import sys
from functools import partial

import pytest
import trio

from tests.clocks import START
from tests.transports.encrypted_helpers import K1, A, B, sealed, sealer, session
from trio_gossip import Address
from trio_gossip._process import fork
from trio_gossip_transports import Keyring
from trio_gossip_transports._encrypted.sealing.memberlist import MemberlistSealer
from trio_gossip_transports._encrypted.sealing.streams import RECORD_BYTES_MAX, StreamSealer
from trio_gossip_transports._encrypted.stream import EncryptedStream

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not hasattr(os, "fork"), reason="os.fork is not available"),
    pytest.mark.filterwarnings("ignore:This process:DeprecationWarning"),
]
needs_markers = pytest.mark.skipif(sys.platform != "linux", reason="needs MADV_WIPEONFORK")

BOOT_ID = slice(5, 13)
"""The place of the boot ID in a handshake message."""


def in_child(function, *, hooks=False):
    """Call a function in a forked child, and return its result."""
    reading, writing = os.pipe()
    child = os.fork() if hooks else ctypes.PyDLL(None).fork()
    if child == 0:
        try:
            os.write(writing, pickle.dumps(function()))
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading, "rb") as pipe:
        report = pipe.read()
    os.waitpid(child, 0)
    assert report, "the child has failed"
    return pickle.loads(report)


def boot_id(sender, port=1):
    [(hello, _)] = sender.seal(b"data", Address("c", port), START)
    return hello[BOOT_ID]


def freeze_pid(monkeypatch):
    """Give every descendant the id of this process."""
    pid = os.getpid()
    monkeypatch.setattr(os, "getpid", lambda: pid)
    monkeypatch.setattr(fork, "getpid", lambda: pid)


@pytest.fixture
def without_markers(monkeypatch):
    monkeypatch.setattr(fork, "_markers", bytes(2))
    monkeypatch.setattr(fork, "_set_marker", lambda index: None)
    monkeypatch.setattr(fork, "_generation_pid", os.getpid())


@pytest.fixture(params=["plain", "no markers", pytest.param("one process id", marks=needs_markers)])
def system(request, monkeypatch):
    if request.param == "no markers":
        request.getfixturevalue("without_markers")
    elif request.param == "one process id":
        freeze_pid(monkeypatch)


# -- packets ----------------------------------------------------------------------------


@pytest.mark.usefixtures("system")
@pytest.mark.parametrize("cleans_up", [False, True])
def test_each_descendant_has_one_boot_id_of_its_own(cleans_up):
    sender = sealer()

    def grandchild():
        return boot_id(sender, 2)

    def child():
        early = in_child(grandchild)
        if cleans_up:
            fork.notice_fork()
        own = boot_id(sender, 3)
        late = in_child(grandchild)
        fork.notice_fork()
        assert boot_id(sender, 4) == own
        return [early, own, late]

    parent = boot_id(sender)
    assert len({parent, *in_child(child), *in_child(child)}) == 7
    assert boot_id(sender, 5) == parent


@pytest.mark.usefixtures("without_markers")
def test_the_hooks_reveal_a_reused_process_id_without_markers(monkeypatch):
    freeze_pid(monkeypatch)
    assert in_child(fork.fork_generation, hooks=True) > fork.fork_generation()


def test_a_child_does_not_send_in_a_session_of_its_parent():
    _, a, b = session()
    [(first, _)] = in_child(partial(a.seal, b"from the child", B, START))
    assert b.open(first, A, START).packets == []
    assert b.open(sealed(a, "b", b"from the parent"), A, START).packets == [b"from the parent"]


def test_children_that_only_answer_have_different_boot_ids():
    receiver = sealer()
    [(hello, _)] = sealer().seal(b"data", B, START)

    def answer():
        [(welcome, _)] = receiver.open(hello, A, START).outgoing
        return welcome[BOOT_ID]

    assert len({in_child(answer), in_child(answer), answer()}) == 3


def test_a_child_accepts_no_packet_for_its_parent():
    _, a, b = session()
    data = sealed(a, "b", b"for the parent")
    assert in_child(lambda: b.open(data, A, START).packets) == []
    assert b.open(data, A, START).packets == [b"for the parent"]


def test_children_draw_different_nonces_in_the_format_of_memberlist():
    send = partial(MemberlistSealer(Keyring([K1]), b"").seal, b"data", B, START)
    assert len({send()[0], in_child(send)[0], in_child(send)[0], send()[0]}) == 4


# -- streams ----------------------------------------------------------------------------


class Recorder(trio.abc.Stream):
    """A stream that records its writes, and pauses after each. It needs no event loop."""

    def __init__(self):
        self.sent = []

    def __await__(self):
        yield

    async def send_all(self, data):
        self.sent.append(data)
        await self

    async def wait_send_all_might_not_block(self):
        raise NotImplementedError

    async def receive_some(self, max_bytes=None):
        return b""

    async def aclose(self):
        self.sent.append("closed")


def open_stream(inner):
    ours = StreamSealer(Keyring([K1]), accepted=True)
    ours.feed_untrusted(StreamSealer(Keyring([K1]), accepted=False).outgoing)
    return EncryptedStream(inner, ours, on_error=lambda error: None)


@pytest.mark.usefixtures("system")
def test_a_child_does_not_continue_a_long_write():
    inner = Recorder()
    write = open_stream(inner).send_all(bytes(RECORD_BYTES_MAX + 1))
    write.send(None)

    def resume():
        with pytest.raises(trio.ClosedResourceError):
            write.send(None)
        return len(inner.sent)

    assert in_child(resume) == 1
    write.send(None)
    assert len(inner.sent) == 2
    write.close()


@pytest.mark.usefixtures("system")
def test_a_child_sends_nothing_on_an_inherited_stream():
    inner = Recorder()
    stream = open_stream(inner)
    burst = bytes(RECORD_BYTES_MAX + 1)

    async def use():
        assert stream.send_nowait(b"data") == b"data"
        assert stream.send_burst_nowait(burst) == burst
        for call in (stream.do_handshake, partial(stream.send_all, b"data"), stream.send_eof):
            with pytest.raises(trio.ClosedResourceError):
                await call()
        await stream.aclose()
        return inner.sent

    assert in_child(partial(trio.run, use)) == ["closed"]
