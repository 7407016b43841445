"""Two members with mutual TLS. Run it in the directory that holds their certificates."""

import asyncio

from trio_gossip import open_member


def tls_member(name, join=()):
    return open_member(
        name,
        "127.0.0.1:0",
        join=join,
        tls_cert=f"{name}.pem",
        tls_key=f"{name}.key",
        tls_ca="ca.pem",
    )


async def main() -> None:
    async with tls_member("a.example") as a, tls_member("b.example", [a.local.address]) as b:
        print(sorted(member.name for member in b.members()))


asyncio.run(main())
