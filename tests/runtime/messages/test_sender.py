"""The sender of reliable messages, with the test in the role of the receiver."""

import gc
import weakref

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.runtime.feature_host import FeatureHost
from tests.runtime.raw_streams import encoded
from trio_gossip import PeerUnreachableError, RemoteProtocolError
from trio_gossip._model.failures import Outcome, RefusalReason
from trio_gossip._runtime.messages.receiver import MARK, NOT_KEPT
from trio_gossip._runtime.messages.sender import MessageSender
from trio_gossip._runtime.rpc.client import FIRST_NUMBER
from trio_gossip.codec.messages import Answer, Refusal, ServiceAnswer
from trio_gossip.services._rpc.channel import CHUNK_BYTES, encode_life

TIMEOUT = 10.0
LONG = bytes(4 * CHUNK_BYTES)
ACCEPTANCE = ServiceAnswer(encode_life(1) + MARK)


class Dialler:
    """A transport that keeps the receiver's end of each stream, and the sender's end weakly."""

    keyring = None

    def __init__(self):
        self.far_ends = []
        self.near_ends = weakref.WeakSet()

    async def open_stream(self, address, name):
        near, far = memory_stream_pair()
        self.near_ends.add(near)
        self.far_ends.append(far)
        return near


class SendingHost(FeatureHost):
    """A member that sends to ``b``. ``results`` has the error or None of each ended message."""

    def __init__(self, nursery, peer):
        super().__init__(nursery, stream_timeout=TIMEOUT)
        self.engine.peers["b"] = peer
        self.transport = Dialler()
        self.sender = MessageSender(self)
        self.results = {}

    def paused_seconds(self):
        return 0.0

    async def start_sending(self, *payloads):
        for payload in payloads:
            self.nursery.start_soon(self._send, payload)
            await wait_all_tasks_blocked()

    async def _send(self, payload):
        try:
            await self.sender.send("b", payload)
        except (PeerUnreachableError, RemoteProtocolError) as error:
            self.results[payload] = error
        else:
            self.results[payload] = None

    async def receive(self, *frames):
        await self.transport.far_ends[-1].send_all(encoded(frames))
        await wait_all_tasks_blocked()


@pytest.fixture
async def host(world, nursery):
    peer = await world.start("b")  # only for a record with the capabilities of a real member
    return SendingHost(nursery, peer.local)


def response(position, outcome=Outcome.ANSWERED, text=b""):
    """Return the response to a message, given its position among those sent."""
    return Answer(FIRST_NUMBER + position, outcome, text)


@pytest.mark.long
@pytest.mark.parametrize(
    ("outcome", "kind"), [(Outcome.BUSY, "busy"), (Outcome.TOO_LONG, "too large")]
)
async def test_the_error_of_a_refused_message_gives_the_reason(autojump_clock, host, outcome, kind):
    await host.start_sending(b"x")
    await host.receive(ACCEPTANCE, response(0, outcome, b"details"))
    assert str(host.results[b"x"]) == f"b refused the message ({kind}): details"


async def test_a_dismissal_repeats_the_open_message_but_not_the_refused_one(autojump_clock, host):
    await host.start_sending(b"refused", b"open")
    await host.receive(ACCEPTANCE, response(0, Outcome.BUSY), Refusal(RefusalReason.BUSY, "idle"))
    assert isinstance(host.results[b"refused"], RemoteProtocolError)
    await host.receive(ACCEPTANCE, response(2))
    assert host.results[b"open"] is None


async def test_a_refused_connection_fails_its_messages_and_is_not_dialled_again(
    autojump_clock, host
):
    await host.start_sending(b"first", b"second")
    await host.receive(Refusal(RefusalReason.BUSY, "details"))
    errors = [str(error) for error in host.results.values()]
    assert errors == ["b refused the message (busy): details"] * 2
    assert (len(host.transport.far_ends), host.sender.open) == (1, 0)


async def test_the_timeout_of_a_long_message_starts_at_its_last_chunk(autojump_clock, host):
    await host.start_sending(LONG)
    await trio.sleep(TIMEOUT - 1)
    await host.receive(ACCEPTANCE, response(0, Outcome.FREE))
    await trio.sleep(TIMEOUT - 1)
    assert not host.results
    await trio.sleep(2)
    assert "timed out" in str(host.results[LONG])


async def test_a_short_message_times_out_although_a_long_one_makes_progress(autojump_clock, host):
    await host.start_sending(LONG, b"short")
    await trio.sleep(TIMEOUT - 1)
    await host.receive(ACCEPTANCE, response(0, Outcome.FREE))
    await trio.sleep(2)
    assert "timed out" in str(host.results[b"short"])


async def test_a_connection_is_closed_when_its_only_message_times_out(autojump_clock, host):
    await host.start_sending(b"x")
    await host.receive(ACCEPTANCE)
    assert host.sender.open == 1
    await trio.sleep(TIMEOUT + 1)
    assert host.sender.open == 0


async def test_a_connection_that_is_not_kept_takes_new_messages_until_it_is_idle(
    autojump_clock, host
):
    await host.start_sending(b"first", b"second")
    await host.receive(ServiceAnswer(ACCEPTANCE.payload + NOT_KEPT), response(0))
    await host.start_sending(b"third")
    assert len(host.transport.far_ends) == 1
    await host.receive(response(1), response(2))
    assert host.sender.open == 0


@pytest.mark.long
async def test_a_connection_that_has_ended_is_freed(autojump_clock, host):
    await host.start_sending(b"x")
    await host.receive(ACCEPTANCE, response(0))
    assert host.transport.near_ends
    await host.transport.far_ends.pop().aclose()
    await wait_all_tasks_blocked()
    gc.collect()
    assert not host.transport.near_ends
