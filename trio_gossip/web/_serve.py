"""Opens the web address of a member, an agent or one of a program."""

from __future__ import annotations

import errno
import ipaddress
import logging
import os
import socket
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Final

import trio

from trio_gossip._api.cluster import Cluster
from trio_gossip._model.addresses import Address, parse_address
from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip._runtime.exposure import is_reachable
from trio_gossip._util.fork import close_in_children
from trio_gossip.web._app import Site
from trio_gossip.web._auth import Guard
from trio_gossip.web._http import Server

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator

PORT_DEFAULT: Final = 7980
"""Where a program serves its page, if it names only a host."""

TOKEN_CHARACTERS_MIN: Final = 16
"""Of a token that opens the page to other machines. With a shorter one no member starts."""

BIND_RETRY_SECONDS: Final = 2.0
"""Between two tries to have an address that another process has."""

logger = logging.getLogger("trio_gossip.web.serving")


@asynccontextmanager
async def serve_page(cluster: Cluster[Any], http: str) -> AsyncGenerator[str, None]:
    """Show a cluster to browsers and to Prometheus for the length of a block.

    It is what ``trio-gossip agent --http`` serves. Nobody can change anything there. Each client
    reads it all, the messages and the values of keys too.

    Several processes may ask for one address, as the workers of a web server do. The first one
    serves the page, and when it ends, another one does. Only ``/metrics`` and ``/readyz`` are about
    that one process: where you need those of each, give each a port.

    Args:
        cluster: the member whose view is shown; it runs under trio.
        http: where to listen, ``"127.0.0.1:8080"``; the usual port is 7980. An address that other
            machines can reach needs a secret in the variable ``TRIO_GOSSIP_HTTP_TOKEN``.

    Returns:
        The address of the page.

    Raises:
        ValueError: it is no address of an interface, or the secret is missing.
        OSError: it cannot be had, for another reason than that it is taken.
    """
    if not isinstance(cluster, Cluster):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise TypeError(
            "serve_page is for a Cluster under trio: give http=... to open_member or start_member"
        )
    web = Web(parse_address(http, default_port=PORT_DEFAULT))
    try:
        web.listen()
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            error.filename = http  # its text names it then
            raise
        logger.warning("%s is taken: this process serves its page there once it is free", http)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(web.run, cluster)
            yield web.address
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        raise_unwrapped(group)


class Web:
    """The web address of a member.

    Args:
        wanted: where to listen.

    Raises:
        ValueError: it is no address of an interface, or open to other machines without a token.
    """

    def __init__(self, wanted: Address) -> None:
        # Without what a file or an editor has put around it.
        self._token = os.environ.get("TRIO_GOSSIP_HTTP_TOKEN", "").strip("\ufeff \t\r\n")
        self._wanted = Address("127.0.0.1", wanted.port) if wanted.host == "localhost" else wanted
        self._listening: socket.socket | None = None
        try:
            ipaddress.ip_address(self._wanted.host)
        except ValueError:
            text = f"{wanted}: give the address of an interface, and no name"
            raise ValueError(text) from None
        if is_reachable(wanted) and len(self._token) < TOKEN_CHARACTERS_MIN:
            raise ValueError(
                f"{wanted}: other machines can connect there; set TRIO_GOSSIP_HTTP_TOKEN to a"
                f" secret of {TOKEN_CHARACTERS_MIN} characters or more"
            )

    @property
    def address(self) -> str:
        """What to give to a browser."""
        return f"http://{self._wanted}/"

    def listen(self) -> None:
        """Listen there; ``::`` stands for all addresses of this host, those of IPv4 as well.

        Raises:
            OSError: the address cannot be had.
        """
        host, port = self._wanted
        if host == "::" and not socket.has_dualstack_ipv6():
            host = "0.0.0.0"  # noqa: S104  # as was asked
        # With the number of the interface, where the address names one.
        family, _, _, _, sockaddr = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        listening = socket.socket(family)
        try:
            listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if host == "::":
                listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            listening.bind(sockaddr)
            listening.listen()
        except OSError:
            listening.close()
            raise
        close_in_children(listening)
        self._listening = listening
        self._wanted = Address(self._wanted.host, listening.getsockname()[1])
        logger.info("the live page is at %s", self.address)

    async def run(self, cluster: Cluster[Any]) -> None:
        """Serve until the cluster stops, and wait for the address before if that is taken."""
        while self._listening is None:
            await trio.sleep(BIND_RETRY_SECONDS)
            with suppress(OSError):
                self.listen()
        site = Site(cluster, cluster.config.cluster)
        server = Server(Guard(site.app, self._token, self._wanted.port), self._listening)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.run)
            await site.keep_events()
            nursery.cancel_scope.cancel()
