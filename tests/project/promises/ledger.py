"""Workers that write keys by the manual's recipes, and the ledger of the confirmed writes."""

import math
import random
from dataclasses import dataclass, replace
from functools import cached_property

import pytest
import trio

from tests.project.promises.recipe import Recipe
from tests.project.promises.verdicts import check_most, check_never
from tests.tiers import first_in_ci, last_in_ci
from trio_gossip import UnavailableError

LOST = "a confirmed write was lost"
STALE = "a worker served without a confirmed write"


@dataclass(frozen=True)
class Keys:
    """One kind of key. A subclass writes and reads it by ``recipe``."""

    recipe: Recipe

    @cached_property
    def functions(self):
        return self.recipe.define(UnavailableError=UnavailableError)

    def without_confirm(self):
        return replace(self, recipe=self.recipe.without("    await cluster.confirm()\n"))


class Tokens(Keys):
    """Revoked tokens, which are expiring keys."""

    async def write(self, cluster, key):
        await self.functions.revoke(cluster, key)

    def has(self, cluster, key):
        return self.functions.is_revoked(cluster, key)


class Flags(Keys):
    """Feature flags, which are shared keys."""

    async def write(self, cluster, key):
        await self.functions.set_flag(cluster, key, True)

    def has(self, cluster, key):
        if cluster.config.quorum and not cluster.is_ready:
            raise UnavailableError("this member is not ready")
        return cluster.shared.get_json(f"flag/{key}", default=False)


TOKENS = Tokens(Recipe.find("start/from_redis.md", "async def revoke("))
FLAGS = Flags(Recipe.find("guides/confirm.md", "async def set_flag("))

# A run has only one kind, because the round trip for one would give the other time to spread.
EACH_KIND = pytest.mark.parametrize("keys", [TOKENS, FLAGS], ids=["expiring", "shared"])
ONE_KIND_IN_CI = pytest.mark.parametrize(
    "keys", first_in_ci(1, [TOKENS, FLAGS]), ids=["expiring", "shared"]
)
OTHER_KIND_IN_CI = pytest.mark.parametrize(
    "keys", last_in_ci([TOKENS, FLAGS]), ids=["expiring", "shared"]
)


class Ledger:
    """The confirmed writes, and the work of each process."""

    def __init__(self, network, keys):
        self._network = network
        self._keys = keys
        self._rng = random.Random(network.seed)
        self._attempts = 0
        self._confirmed = []
        self._next_confirmation = trio.Event()
        self._stale = []
        self._inboxes = {}
        self._is_writing = True

    async def serve(self, cluster):
        """Write keys, and read those that any worker has confirmed."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write_keys, cluster)
            nursery.start_soon(self._read_keys, cluster)
            await trio.sleep_forever()

    async def wait_confirmation(self):
        """Return at the moment when the next write is confirmed."""
        self._next_confirmation = trio.Event()
        await self._next_confirmation.wait()

    async def stop_writing(self):
        """Let the workers settle for the checks. Call this after the faults."""
        self._is_writing = False
        await self._network.run_for(15)  # late members catch up at their next comparison

    def check_kept(self, names):
        """Check that the workers have every confirmed write, and that most were confirmed."""
        lost = [
            f"{key} on {name}"
            for name in names
            for key in self._confirmed
            if not self._keys.has(self._network.cluster_of(name), key)
        ]
        check_never(LOST, lost)
        check_most("writes were confirmed", len(self._confirmed), self._attempts)

    def check_never_stale(self):
        """Check that no worker has lacked a confirmed write, not even for a moment."""
        check_never(STALE, self._stale)

    async def _write_keys(self, cluster):
        while self._is_writing:
            self._attempts += 1
            key = f"key-{self._attempts}"
            try:
                await self._keys.write(cluster, key)
            except UnavailableError:
                await trio.sleep(5)  # or one cut-off worker would make most of the requests
            else:
                self._network.note(f"{cluster.local.name} confirms {key}")
                self._confirmed.append(key)
                self._next_confirmation.set()
                for inbox in self._inboxes.values():
                    inbox.send_nowait(key)
            await trio.sleep(self._rng.uniform(0.1, 1))

    async def _read_keys(self, cluster):
        """Read each confirmed key at the first moment at which this worker gives an answer."""
        name = cluster.local.name
        inbox, unread = trio.open_memory_channel(math.inf)
        self._inboxes[name] = inbox
        for key in self._confirmed:
            inbox.send_nowait(key)

        async for key in unread:
            try:
                has_key = self._keys.has(cluster, key)
            except UnavailableError:
                inbox.send_nowait(key)
                await cluster.wait_ready()
                continue
            if not has_key:
                self._stale.append(f"{key} on {name} at {self._network.now:.6f}")
