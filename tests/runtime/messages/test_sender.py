"""The sender of reliable messages, with the test in the role of the receiver."""

import gc
import weakref

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.runtime.scripted_cluster import LIFE, ScriptedCluster
from trio_gossip import PeerUnreachableError, RemoteProtocolError
from trio_gossip._model.failures import Outcome, RefusalReason
from trio_gossip._runtime.messages.receiver import MARK, NOT_KEPT
from trio_gossip._runtime.rpc.client import FIRST_NUMBER
from trio_gossip.codec._services import QUESTIONS_SERVICE
from trio_gossip.codec.messages import Answer, Refusal, ServiceAnswer
from trio_gossip.services._rpc.channel import CHUNK_BYTES, encode_life

TIMEOUT = 10.0
LONG = bytes(4 * CHUNK_BYTES)
ACCEPTANCE = ServiceAnswer(encode_life(LIFE + 1) + MARK)


class Sender(ScriptedCluster):
    """A member that sends to ``b``. ``results`` has the error or None of each ended message."""

    def __init__(self, nursery):
        super().__init__(nursery)
        self.results = {}

    @property
    def far_ends(self):
        return self.peers["b"].streams_of(QUESTIONS_SERVICE)

    async def start_sending(self, *payloads):
        for payload in payloads:
            self.nursery.start_soon(self._send, payload)
            await wait_all_tasks_blocked()

    async def _send(self, payload):
        try:
            await self.cluster.send_reliable("b", payload)
        except (PeerUnreachableError, RemoteProtocolError) as error:
            self.results[payload] = error
        else:
            self.results[payload] = None

    async def receive(self, *frames):
        await self.far_ends[-1].send(*frames)


@pytest.fixture
async def me(nursery):
    me = await Sender.start(nursery, stream_timeout=TIMEOUT)
    await me.meet("b")
    return me


def response(position, outcome=Outcome.ANSWERED, text=b""):
    """Return the response to a message, given its position among those sent."""
    return Answer(FIRST_NUMBER + position, outcome, text)


@pytest.mark.long
@pytest.mark.parametrize(
    ("outcome", "kind"), [(Outcome.BUSY, "busy"), (Outcome.TOO_LONG, "too large")]
)
async def test_the_error_of_a_refused_message_gives_the_reason(me, autojump_clock, outcome, kind):
    await me.start_sending(b"x")
    await me.receive(ACCEPTANCE, response(0, outcome, b"details"))
    assert str(me.results[b"x"]) == f"b refused the message ({kind}): details"


async def test_a_dismissal_repeats_the_open_message_but_not_the_refused_one(me, autojump_clock):
    await me.start_sending(b"refused", b"open")
    await me.receive(ACCEPTANCE, response(0, Outcome.BUSY), Refusal(RefusalReason.BUSY, "idle"))
    assert isinstance(me.results[b"refused"], RemoteProtocolError)
    await me.receive(ACCEPTANCE, response(2))
    assert me.results[b"open"] is None


async def test_a_refused_connection_fails_its_messages_and_is_not_dialled_again(me, autojump_clock):
    await me.start_sending(b"first", b"second")
    await me.receive(Refusal(RefusalReason.BUSY, "details"))
    errors = [str(error) for error in me.results.values()]
    assert errors == ["b refused the message (busy): details"] * 2
    assert (len(me.far_ends), me.features.sender.open) == (1, 0)


async def test_the_timeout_of_a_long_message_starts_at_its_last_chunk(me, autojump_clock):
    await me.start_sending(LONG)
    await trio.sleep(TIMEOUT - 1)
    await me.receive(ACCEPTANCE, response(0, Outcome.FREE))
    await trio.sleep(TIMEOUT - 1)
    assert not me.results
    await trio.sleep(2)
    assert "timed out" in str(me.results[LONG])


async def test_a_short_message_times_out_although_a_long_one_makes_progress(me, autojump_clock):
    await me.start_sending(LONG, b"short")
    await trio.sleep(TIMEOUT - 1)
    await me.receive(ACCEPTANCE, response(0, Outcome.FREE))
    await trio.sleep(2)
    assert "timed out" in str(me.results[b"short"])


async def test_a_connection_is_closed_when_its_only_message_times_out(me, autojump_clock):
    await me.start_sending(b"x")
    await me.receive(ACCEPTANCE)
    assert me.features.sender.open == 1
    await trio.sleep(TIMEOUT + 1)
    assert me.features.sender.open == 0


async def test_a_connection_that_is_not_kept_takes_new_messages_until_it_is_idle(
    me, autojump_clock
):
    await me.start_sending(b"first", b"second")
    await me.receive(ServiceAnswer(ACCEPTANCE.payload + NOT_KEPT), response(0))
    await me.start_sending(b"third")
    assert len(me.far_ends) == 1
    await me.receive(response(1), response(2))
    assert me.features.sender.open == 0


@pytest.mark.long
async def test_a_connection_that_has_ended_is_freed(me, autojump_clock):
    await me.start_sending(b"x")
    await me.receive(ACCEPTANCE, response(0))
    connection = weakref.ref(me.features.sender._connections["b"])
    await me.far_ends[-1].stream.aclose()
    await wait_all_tasks_blocked()
    gc.collect()
    assert connection() is None
