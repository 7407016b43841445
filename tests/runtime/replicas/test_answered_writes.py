"""A successor has each write that was answered, although a call hangs until the drain is cut."""

import random
from contextlib import suppress
from functools import partial

import pytest

from tests.runtime.replicas.deployment import NEVER, Process, on_both_loops, play
from tests.runtime.replicas.stops import DRAIN_SECONDS
from trio_gossip import PeerUnreachableError, open_member
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

ENDS = "block", "error", "leave", "leave and stay", "sigterm", "leave and sigterm"
SEEDS = 4 * len(ENDS)
"""These seeds play each end on both loops, with a store and with an heir."""


class Server(Process):
    """A holder whose calls write a word, some seconds after its stop has begun."""

    def __init__(self, site, end, *, publishes, store):
        super().__init__("server")
        self.stop_at = site.network.now + 10
        self._site = site
        self._end = end
        self._publishes = publishes
        self._store = store

    async def main(self, name):
        with suppress(ZeroDivisionError):
            async with open_member(name, join=["client"], store=self._store) as self.cluster:
                await self.replicate()
                self.cluster.answers("write")(self._write)
                await self.sleep_past_stop(0)
                if self._end == "error":
                    raise ZeroDivisionError
                if "leave" in self._end:
                    await self.cluster.leave()
                if "sigterm" in self._end:
                    await self._site.sleep(NEVER)
                if "stay" in self._end:
                    await self._site.sleep(2)

    async def sleep_past_stop(self, seconds):
        await self._site.sleep(self.stop_at + seconds - self._site.network.now)

    async def _write(self, question):
        await self.sleep_past_stop(float(question.payload))
        self.words.add(question.payload)
        if self._publishes:
            self.replica.publish(b"delta " + question.payload)


@pytest.mark.history(SEEDS, quick=0)
def test_calls_within_the_drain_timeout_are_answered_and_their_writes_are_kept(gossip_seed):
    rng = random.Random(gossip_seed)
    variant, end_index = divmod(gossip_seed % SEEDS, len(ENDS))
    end = ENDS[end_index]
    kit = GossipNetwork if variant % 2 else AsyncioNetwork
    store = "gossip.db" if variant < 2 else None
    delays = [rng.uniform(0, 12) for _ in range(40)]
    delays += [DRAIN_SECONDS - 0.05, DRAIN_SECONDS + 0.05, NEVER]
    answered = set()

    async def scene(site):
        site.network.set_faults(latency=rng.choice([0.0005, 0.02, (0.001, 0.05)]))
        client = await site.open("client", replicates=store is None)
        server = Server(site, end, publishes=rng.random() < 0.5, store=store)

        async def call(delay):
            with suppress(PeerUnreachableError):
                await client.cluster.ask("server", "write", b"%f" % delay)
                answered.add(b"%f" % delay)

        async def terminate():
            await server.sleep_past_stop(1 if "leave" in end else 0)
            if "sigterm" in end:
                await site.network.terminate("server")

        async with site.network.programs(server.main, "server"):
            await server.sleep_past_stop(-2)
            await site.together(terminate, *(partial(call, delay) for delay in delays))
            await site.until(lambda: "server" not in site.network.running)

        successor = Process("server")
        async with site.network.cluster("server", join="client", store=store) as successor.cluster:
            await successor.replicate()
        assert answered <= successor.words

    play(scene, kit, gossip_seed)
    assert answered == {b"%f" % delay for delay in delays if delay < DRAIN_SECONDS}


@pytest.mark.long
@on_both_loops
def test_a_cut_call_fails_as_one_that_may_have_begun(kit):
    async def scene(site):
        client = await site.open("client")
        server = Server(site, "leave and stay", publishes=True, store=None)
        async with site.network.programs(server.main, "server"):
            await server.sleep_past_stop(-2)
            with pytest.raises(PeerUnreachableError, match="drain_timeout") as caught:
                await client.cluster.ask("server", "write", b"100")
        assert caught.value.may_have_begun

    play(scene, kit)
