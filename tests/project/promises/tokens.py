"""Workers that revoke and check tokens by the recipe "Revoked tokens", and their ledger."""

import math
import random

import trio

from tests.project.promises.recipe import Recipe
from tests.project.promises.verdicts import check_most, check_never
from trio_gossip import PeerUnreachableError

REVOCATION = Recipe.find("start/from_redis.md", "async def revoke(")

LOST = "a confirmed revocation was lost"
ACCEPTED = "a worker that was not late accepted a revoked token"


class LateLog:
    """The recipe's logger, which is the only place where it names the late members."""

    def __init__(self):
        self.names = []

    def warning(self, _format, _what, names):
        self.names += names.split(", ")


class Tokens:
    """The ledger of revocations, and the work of each process."""

    def __init__(self, network, recipe):
        self._network = network
        self._recipe = recipe
        self._rng = random.Random(network.seed)
        self._attempts = 0
        self._confirmed = {}  # each token whose revoke has returned, with the late members
        self._accepted = []
        self._inboxes = {}
        self._is_revoking = True

    async def serve(self, cluster):
        """Revoke tokens, and check those that any worker has revoked."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._revoke_tokens, cluster)
            nursery.start_soon(self._check_tokens, cluster)
            await trio.sleep_forever()

    async def check(self, names):
        """Stop revoking, and compare the workers with the ledger. Call this after the faults."""
        self._is_revoking = False
        await self._network.run_for(15)  # late members catch up at their next comparison
        is_revoked = self._recipe.define(PeerUnreachableError=PeerUnreachableError).is_revoked
        lost = [
            f"{token} on {name}"
            for name in names
            for token in self._confirmed
            if not is_revoked(self._network.cluster_of(name), token)
        ]
        check_never(LOST, lost)
        check_never(ACCEPTED, self._accepted)
        check_most("revocations were confirmed", len(self._confirmed), self._attempts)

    async def _revoke_tokens(self, cluster):
        log = LateLog()
        revoke = self._recipe.define(PeerUnreachableError=PeerUnreachableError, logger=log).revoke
        while self._is_revoking:
            self._attempts += 1
            token = f"token-{self._attempts}"
            log.names = []
            try:
                await revoke(cluster, token)
            except PeerUnreachableError:
                await trio.sleep(2)  # or one cut-off worker would make most of the requests
            else:
                self._network.note(f"{cluster.local.name} confirms {token}")
                self._confirmed[token] = log.names
                for inbox in self._inboxes.values():
                    inbox.send_nowait(token)
            await trio.sleep(self._rng.uniform(0.1, 1))

    async def _check_tokens(self, cluster):
        """Present each revoked token at the first moment at which this worker gives an answer."""
        name = cluster.local.name
        is_revoked = self._recipe.define(PeerUnreachableError=PeerUnreachableError).is_revoked
        inbox, tokens = trio.open_memory_channel(math.inf)
        self._inboxes[name] = inbox
        for token in self._confirmed:
            inbox.send_nowait(token)

        async for token in tokens:
            try:
                is_accepted = not is_revoked(cluster, token)
            except PeerUnreachableError:
                inbox.send_nowait(token)
                await cluster.wait_ready()
                continue
            if is_accepted and name not in self._confirmed[token]:
                self._accepted.append(f"{token} on {name} at {self._network.now:.6f}")
