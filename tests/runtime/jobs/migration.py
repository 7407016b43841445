"""A once-only job that records its runs."""

from contextlib import suppress

import trio

from trio_gossip import LocalProtocolError


class Migration:
    """A once-only job that takes ``seconds``, and raises on the members in ``broken``."""

    def __init__(self, nursery, seconds=1.0, broken=()):
        self.seconds, self.broken = seconds, broken
        self.begun, self.returned, self.active, self.most = [], [], 0, 0
        self._nursery = nursery

    def offer(self, *members, **options):
        async def follow(member):
            with suppress(LocalProtocolError):
                await member.run_once("job", self.run, member, **options)
                self.returned.append(member.shared.get("schema"))

        for member in members:
            self._nursery.start_soon(follow, member)

    async def run(self, member):
        self.begun.append(member)
        self.active += 1
        self.most = max(self.most, self.active)
        try:
            await trio.sleep(self.seconds)
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(0.5)
            self.active -= 1
        if member in self.broken:
            raise ConnectionError
        member.shared.set("schema", b"7" * 2000)
