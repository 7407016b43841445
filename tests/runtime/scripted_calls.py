"""Both ends of a call, for a peer of a ``ScriptedCluster``. Payloads must fit into one frame."""

from contextlib import aclosing, suppress
from typing import NamedTuple

import trio

from tests.runtime.raw_streams import CODEC, encoded
from trio_gossip._model.failures import Outcome
from trio_gossip._runtime.rpc.client import FIRST_NUMBER
from trio_gossip.codec._services import QUESTIONS_SERVICE
from trio_gossip.codec.messages import Answer, Ask, ServiceAnswer, ServiceRequest


class Failure(NamedTuple):
    """Any other end of a call than a response."""

    outcome: Outcome
    text: str


LOST = Failure(Outcome.CUT, "")
"""Makes the call raise ``PeerUnreachableError`` at once."""


async def _frames(stream):
    decoder = CODEC.stream_decoder(accepted=False)
    with suppress(trio.BrokenResourceError):
        async for data in stream:
            for frame in decoder.feed_untrusted(data):
                yield frame


async def serve_calls(respond, far):
    """Serve a connection with ``respond``, which turns an ``Ask`` into bytes or a failure."""

    async def answer(request):
        result = await respond(request)
        if isinstance(result, Failure):
            response = Answer(request.number, result.outcome, result.text.encode())
        else:
            response = Answer(request.number, Outcome.ANSWERED, result)
        far.stream.send_nowait(encoded([response]))

    far.stream.send_nowait(encoded([ServiceAnswer(b"")]))
    async with trio.open_nursery() as nursery:
        async for frame in _frames(far.stream):
            if isinstance(frame, Ask):
                nursery.start_soon(answer, frame)
        nursery.cancel_scope.cancel()


async def call(me, sender, name, payload):
    """Return the response of one of the member's handlers. It need not know ``sender``."""
    async with me.network.transport("caller") as transport:
        stream = await transport.open_stream(me.engine.local.address)
        opening = ServiceRequest(sender, me.config.name, QUESTIONS_SERVICE, b"")
        async with stream, aclosing(_frames(stream)) as frames:
            await stream.send_all(encoded([opening]))
            assert isinstance(await anext(frames), ServiceAnswer)
            await stream.send_all(encoded([Ask(FIRST_NUMBER, name, payload)]))
            response = await anext(frames)
    assert response.outcome == Outcome.ANSWERED, response.payload
    return response.payload
