"""An HTTP response at the boundaries of its writes."""

from types import SimpleNamespace

import h11

from tests.sizes import around, patterned
from tests.transports.eager_stream import EagerStream
from trio_gossip.web._http import _CHUNK_BYTES, _HttpConnection


async def test_a_body_is_written_whole():
    for size in around(1, _CHUNK_BYTES, 2 * _CHUNK_BYTES):
        stream = EagerStream()
        stream.incoming.put_data(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        connection = _HttpConnection(SimpleNamespace(waiting={}), stream)
        assert isinstance(await connection._request(), h11.Request)
        headers = [(b"content-length", b"%d" % size)]
        await connection._send({"type": "http.response.start", "status": 200, "headers": headers})
        await connection._send({"type": "http.response.body", "body": patterned(size)})
        assert stream.sent.partition(b"\r\n\r\n")[2] == patterned(size)
