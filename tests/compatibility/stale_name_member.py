"""A member for which the name ``pods`` lists two other hosts, at which nothing listens.

It prints its address once it is ready, and runs until standard input ends. Its arguments are its
name, its ``job_patience`` and its seeds.
"""

import socket
import sys
from contextlib import suppress

import trio

from trio_gossip import Config, JoinError, open_cluster
from trio_gossip_transports import open_socket_transport


class StaleResolver:
    async def getaddrinfo(self, host, port, *_):
        assert host == b"pods"
        gone = ("127.0.0.2", "127.0.0.3")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, port)) for ip in gone]


async def main(name, patience, *seeds):
    trio.socket.set_custom_hostname_resolver(StaleResolver())
    config = Config.lan(name=name, job_patience=float(patience))
    async with (
        await open_socket_transport("127.0.0.1", 0) as transport,
        open_cluster(config, transport) as cluster,
    ):
        with suppress(JoinError):
            await cluster.join(seeds)
        with trio.fail_after(60):
            await cluster.wait_ready()
        print(cluster.local.address, flush=True)
        await trio.wrap_file(sys.stdin).read()


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
