"""A member that serves calls or makes them, in any version: ``calling.py NAME [SEED]``.

It prints its address, then runs one command from each line of its input and prints the result.
"""

import json
import sys
from collections import Counter

import trio

from trio_gossip import Config, GossipError, MessageReceived, open_cluster
from trio_gossip_transports import open_socket_transport


async def call_many(cluster, tag, count, request, response):
    """Make concurrent calls, and count the responding members and the errors."""
    results = Counter()
    payload = response.encode().ljust(int(request))

    async def call():
        try:
            reply = await cluster.ask_any(tag, "work", payload, wait=True)
            assert len(reply) == int(response)
            results[reply.decode().strip()] += 1
        except GossipError as error:
            results[repr(error)] += 1

    async with trio.open_nursery() as nursery:
        for _ in range(int(count)):
            nursery.start_soon(call)
    return results


async def call_with_timeouts(cluster, name, count):
    """Make concurrent calls that have a timeout, and return their responses in order."""
    await cluster.wait_member(name)
    responses = []

    async def call(number):
        responses.append(int(await cluster.ask(name, "echo", b"%d" % number, timeout=60)))

    async with trio.open_nursery() as nursery:
        for number in range(int(count)):
            nursery.start_soon(call, number)
    return sorted(responses)


async def call_once(cluster, name):
    """Call a member, and return the response or the error as text."""
    await cluster.wait_member(name)
    try:
        return (await cluster.ask(name, "work", b"0")).decode()
    except GossipError as error:
        return repr(error)


async def send_many(cluster, name, count, size):
    """Send reliable messages one after the other, and return how many were acknowledged."""
    await cluster.wait_member(name)
    for _ in range(int(count)):
        await cluster.send_reliable(name, bytes(int(size)))
    return int(count)


async def read_many(events, count):
    """Return the sizes of the next messages."""
    sizes = []
    while len(sizes) < int(count):
        if isinstance(event := await anext(events), MessageReceived):
            sizes.append(len(event.payload))
    return sizes


async def main(name, *seeds):
    async with (
        await open_socket_transport("127.0.0.1", 0) as transport,
        open_cluster(Config(name=name), transport) as cluster,
    ):

        @cluster.answers("work", limit=4)
        async def work(question):
            await trio.sleep(0.005)
            return name.encode().ljust(int(question.payload[:20]))

        @cluster.answers("echo")
        async def echo(question):
            return question.payload

        cluster.update_tags({"name": name, "role": name.rstrip("0123456789")})
        events = cluster.events()
        await cluster.join(seeds)
        print(json.dumps(str(cluster.local.address)), flush=True)
        while line := await trio.to_thread.run_sync(sys.stdin.readline):
            match line.split():
                case ["send", *arguments]:
                    result = await send_many(cluster, *arguments)
                case ["ask", member]:
                    result = await call_once(cluster, member)
                case ["timed", *arguments]:
                    result = await call_with_timeouts(cluster, *arguments)
                case ["read", count]:
                    result = await read_many(events, count)
                case arguments:
                    result = await call_many(cluster, *arguments)
            print(json.dumps(result), flush=True)


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
