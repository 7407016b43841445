"""The I/O of the seed ``lan+broadcast``. ``services/_finding/lan.py`` makes the decisions.

Its lookup is a beacon query to the local networks. Each member with that seed hears such queries on
a shared port, and responds from its own. So the lookup yields seeds with a port.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.seeds import LAN, LAN_PORT, lan_error
from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip._runtime.finding.finder import ASK_PEERS_SECONDS
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip.codec._beacon import parse_response_untrusted
from trio_gossip.engine.outputs import Remark
from trio_gossip.services._finding.lan import Sweep, has_turn

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip._runtime.finding.finder import Finder
    from trio_gossip._runtime.host import DriverHost
    from trio_gossip._runtime.own_address import OwnAddress

LISTEN_SECONDS: Final = 1.0
"""Seconds for which a periodic lookup takes responses. Wi-Fi holds broadcasts back for a while."""


class Lan:
    """The broadcasts of one member. Raises LocalProtocolError if it must not or cannot use them."""

    def __init__(self, host: DriverHost, finder: Finder, own_address: OwnAddress) -> None:
        # A user's key protects the traffic too, but no other host has it.
        has_keys = host.transport.is_protected and not finder.skips_unnamed
        if error := lan_error(host.config.wire, host.config.cluster, has_keys=has_keys):
            raise LocalProtocolError(error)
        if finder.beacons is None:
            raise LocalProtocolError(f"{LAN} needs a transport with UDP and TCP sockets")
        self._host = host
        self._finder = finder
        self._beacons = finder.beacons
        self._peers = finder.peers
        self._rng = finder.finding.rng
        self._own_address = own_address
        self._is_listening = False

    async def search(
        self, dial: Callable[[Address], None], on_asked: Callable[[], None], *, is_first: bool
    ) -> list[Address]:
        """Ask on behalf of a join, which cancels this once one of its dials has succeeded.

        Call ``dial`` with established members as they respond, and in the end return the others.
        Call ``on_asked`` after each broadcast. For the first join, a member that has joined this
        one is as good as a responder, since it may hear no broadcasts.

        Raises:
            NoNetworkError: Nobody could be asked.
            OSError: Nobody has responded.
        """
        sweep = Sweep(self._peers, self._rng, self._host.config.stream_timeout, is_first=is_first)
        try:
            async with ProtectedNursery() as nursery:
                if is_first:
                    nursery.start_soon(self._dial_elder, dial)
                await self._ask(sweep, sweep.next_query, dial, on_asked)
                nursery.cancel_scope.cancel()
        except BaseExceptionGroup as group:
            raise_unwrapped(group)
        if sweep.has_found:
            return sweep.targets()
        if is_first and (peer := self._peers.oldest_remote()):
            return [peer.address]
        raise OSError("no other host of this cluster responds on the local network")

    async def _dial_elder(self, dial: Callable[[Address], None]) -> None:
        """Dial an older member on another host, once one is known and is established."""
        while True:
            await trio.sleep(ASK_PEERS_SECONDS)
            peer = self._peers.oldest_remote()
            if peer is not None and await self._finder.is_established_elder(peer):
                dial(peer.address)
                return

    async def look_up(self, previous: list[Address]) -> list[Address]:
        """Ask once and return the responders, if any. Out of turn, return the ``previous`` ones.

        Raises:
            NoNetworkError: Nobody could be asked.
        """
        if not has_turn(self._peers, self._rng):
            return previous
        sweep = Sweep(self._peers, self._rng, LISTEN_SECONDS)
        pauses = iter([LISTEN_SECONDS])
        await self._ask(sweep, lambda: next(pauses, None), lambda _: None, lambda: None)
        return sweep.targets()

    async def _ask(
        self,
        sweep: Sweep,
        next_query: Callable[[], float | None],
        dial: Callable[[Address], None],
        on_asked: Callable[[], None],
    ) -> None:
        await self._listen()  # first, so that of two members that start, one hears the other
        nonce = os.urandom(8)  # the same for each query, so that a late response counts
        with self._beacons.locator.open_broadcasts() as socket:
            while (seconds := next_query()) is not None:
                for query in self._beacons.seed_queries(nonce):
                    socket.send(query)
                self._host.bump("beacon_broadcast")
                on_asked()
                with trio.move_on_after(seconds):
                    while True:
                        data, source = await socket.receive()
                        beacon = parse_response_untrusted(data, nonce)
                        if beacon is not None and sweep.on_response(source, beacon):
                            dial(source)
                # A responder may join this member first, and must then get the right address.
                if targets := sweep.targets():
                    self._own_address.refresh(*targets)

    async def _listen(self) -> None:
        """Begin to respond to broadcasts. If that fails, the next lookup tries again."""
        if self._is_listening:
            return
        self._is_listening = True
        beacons = self._beacons
        try:
            with trio.CancelScope(shield=True):  # the task belongs to the member, not to a join
                await self._host.nursery.start(
                    beacons.locator.serve_broadcasts, beacons.respond_to_kin
                )
        except OSError as error:
            self._is_listening = False
            text = f"no broadcast can find this member, for lack of UDP port {LAN_PORT}: {error}"
            self._host.remark(Remark("lan port", text))
