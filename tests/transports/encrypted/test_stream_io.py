"""An encrypted stream's I/O: calls that do not wait, checkpoints, and how the stream ends."""

import os

import pytest
import trio
import trio.testing

from tests.transports.eager_stream import EagerStream
from tests.transports.encrypted_helpers import K1, rotated
from trio_gossip_transports import Keyring
from trio_gossip_transports._encrypted.sealing.streams import RECORD_BYTES_MAX, StreamSealer
from trio_gossip_transports._encrypted.stream import EncryptedStream

pytestmark = pytest.mark.usefixtures("autojump_clock")


class Ends:
    """An accepted encrypted stream, its inner stream, and the sealer of its peer."""

    def __init__(self):
        self.ring = Keyring([K1])
        self.inner = EagerStream()
        self.errors = []
        sealer = StreamSealer(self.ring, accepted=True)
        self.stream = EncryptedStream(self.inner, sealer, on_error=self.errors.append)
        self.peer = StreamSealer(Keyring([K1]), accepted=False)

    def read_as_peer(self):
        return self.peer.feed_untrusted(self.inner.take_sent())


@pytest.fixture
async def ends():
    """Provide ends that have authenticated each other."""
    ends = Ends()
    ends.inner.incoming.put_data(ends.peer.outgoing)
    await ends.stream.do_handshake()
    ends.read_as_peer()
    ends.inner.incoming.put_data(ends.peer.seal(b"first"))
    assert await ends.stream.receive_some() == b"first"
    return ends


# -- sending without waiting -----------------------------------------------------------


async def test_data_that_is_sent_without_waiting_arrives_at_once(ends):
    assert ends.stream.send_nowait(b"data") is None
    assert ends.read_as_peer() == b"data"


async def test_data_does_not_overtake_the_rest_of_a_partly_sent_record(ends):
    ends.inner.room = 5
    assert ends.stream.send_nowait(b"one") == b""
    assert ends.stream.send_nowait(b"two") == b"two"
    await ends.stream.send_all(b"two")
    assert ends.read_as_peer() == b"onetwo"


async def test_data_waits_for_the_handshake():
    assert Ends().stream.send_nowait(b"data") == b"data"


async def test_a_long_message_is_not_encrypted_at_once_and_held_twice(ends):
    data = bytes(RECORD_BYTES_MAX + 1)
    assert ends.stream.send_nowait(data) is data


async def test_nothing_is_sent_with_a_revoked_key(ends):
    rotated(ends.ring, leaked=True)
    assert ends.stream.send_nowait(b"secret") == b"secret"
    assert not ends.inner.sent


async def test_a_forked_child_does_not_reuse_the_nonces_of_its_parent(ends, monkeypatch):
    child = os.getpid() + 1
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: child)
        assert ends.stream.send_nowait(b"data") == b"data"
    assert not ends.inner.sent


# -- receiving -------------------------------------------------------------------------


async def test_data_does_not_overtake_what_is_left_of_a_short_read(ends):
    ends.inner.incoming.put_data(ends.peer.seal(b"ab"))
    assert await ends.stream.receive_some(1) == b"a"
    ends.inner.ready = ends.peer.seal(b"c")
    assert ends.stream.receive_nowait(100) is None
    with trio.testing.assert_checkpoints():
        assert await ends.stream.receive_some() == b"b"
    assert ends.stream.receive_nowait(100) == b"c"


async def test_a_preface_is_left_to_the_task_that_can_answer_it():
    ends = Ends()
    ends.inner.ready = ends.peer.outgoing
    assert ends.stream.receive_nowait(100) is None


async def test_a_closed_stream_delivers_no_more_data(ends):
    ends.inner.ready = ends.peer.seal(b"late")
    await ends.stream.aclose()
    assert ends.stream.receive_nowait(100) is None


async def test_reading_an_ended_stream_lets_other_tasks_run(ends):
    ends.inner.incoming.put_data(ends.peer.end())
    assert await ends.stream.receive_some() == b""
    with trio.testing.assert_checkpoints():
        assert await ends.stream.receive_some() == b""


# -- the end of a stream ---------------------------------------------------------------


async def fails_with(error, call, *arguments):
    with trio.fail_after(10), pytest.raises(error):
        await call(*arguments)


async def test_an_error_that_a_reader_and_a_writer_both_hit_is_reported_once():
    ends = Ends()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(fails_with, trio.BrokenResourceError, ends.stream.receive_some)
        nursery.start_soon(fails_with, trio.BrokenResourceError, ends.stream.send_all, b"data")
        for _ in range(2):
            await trio.testing.wait_all_tasks_blocked()
            ends.inner.incoming.put_data(b"plain text")
    assert len(ends.errors) == 1


async def test_closing_a_stream_with_a_revoked_key_is_neither_a_reset_nor_a_fault(ends):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(fails_with, trio.ClosedResourceError, ends.stream.receive_some)
        await trio.testing.wait_all_tasks_blocked()
        rotated(ends.ring, leaked=True)
        await ends.stream.aclose()
    assert (ends.inner.sent, ends.inner.was_reset) == (b"", False)


async def test_a_closed_inner_stream_is_not_blamed_on_the_key(ends):
    await ends.inner.aclose()
    await fails_with(trio.ClosedResourceError, ends.stream.receive_some)


@pytest.mark.parametrize("end", ["send_eof", "aclose", "abort"])
async def test_nothing_is_sent_without_waiting_after_the_end(ends, end):
    await getattr(ends.stream, end)()
    ends.inner.take_sent()
    assert ends.stream.send_nowait(b"late") == b"late"
    assert not ends.inner.sent
