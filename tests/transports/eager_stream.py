"""An in-memory stream with the optional methods that wrappers look for in a socket's stream."""

import trio
import trio.testing


class EagerStream(trio.abc.Stream):
    """A stream that can send and receive without waiting, and records whether it was reset.

    Attributes:
        incoming: Where the test puts the bytes that arrive.
        sent: The bytes that were sent.
        room: The number of bytes that ``send_nowait`` takes at once.
    """

    def __init__(self):
        self.incoming = trio.testing.MemoryReceiveStream()
        self.sent = b""
        self.room = 1_000_000
        self.ready = None
        """The bytes that the next ``receive_nowait`` returns."""
        self.is_closed = False
        self.was_reset = False

    def take_sent(self):
        sent, self.sent = self.sent, b""
        return sent

    async def send_all(self, data):
        await trio.lowlevel.checkpoint()
        self.sent += data

    def send_nowait(self, data):
        self.sent += data[: self.room]
        return data[self.room :] or None

    async def wait_send_all_might_not_block(self):
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes=None):
        return await self.incoming.receive_some(max_bytes)

    def receive_nowait(self, max_bytes):
        ready, self.ready = self.ready, None
        return ready

    async def aclose(self):
        self.is_closed = True
        await self.incoming.aclose()

    async def abort(self):
        self.was_reset = True
        await self.aclose()
