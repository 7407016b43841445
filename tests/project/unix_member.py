"""A member on the guide's transport, which keeps calling the others and reports each round.

Its name is also how it runs: ``trio``, ``asyncio`` or ``threads``. The last one rotates the key
when it reads a line.
"""

import asyncio
import json
import os
import sys
import threading
import time
from functools import partial

import trio
from unix_transport import open_unix_transport

from trio_gossip import GossipError, Key, open_member, start_member

NAME = sys.argv[1]
OPTIONS = {
    "transport": partial(open_unix_transport, NAME),
    "join": ["trio", "asyncio", "threads"],
    "keyring": f"{NAME}.keys",
}


def report(**fields):
    os.write(1, json.dumps({"from": NAME, **fields}).encode() + b"\n")


def others(cluster):
    return sorted(member.name for member in cluster.members() if member.name != NAME)


async def run_on_loop(sleep):
    async def echo(question):
        return question.payload

    async with open_member(NAME, **OPTIONS) as cluster:
        cluster.answers("echo")(echo)
        while True:
            answered = []
            for name in others(cluster):
                try:
                    assert await cluster.ask(name, "echo", b"x", timeout=20) == b"x"
                    answered.append(name)
                except GossipError as error:
                    report(failed=name, error=repr(error))
            report(answered=answered, others=others(cluster))
            await sleep(0.01)


def keep_calling(cluster):
    while True:
        answered = []
        for name in others(cluster):
            try:
                assert cluster.ask(name, "echo", b"x", timeout=20) == b"x"
                answered.append(name)
            except GossipError as error:
                report(failed=name, error=repr(error))
        report(answered=answered, others=others(cluster))
        time.sleep(0.01)


def run_on_threads():
    with start_member(NAME, **OPTIONS) as cluster:
        cluster.answers("echo")(lambda question: question.payload)
        threading.Thread(target=keep_calling, args=[cluster], daemon=True).start()
        for _ in sys.stdin:
            old = cluster.keys.list().answers[NAME].primary
            new = Key.generate()
            cluster.keys.install(new)
            cluster.keys.use(new)
            cluster.keys.remove(old)
            answers = cluster.keys.list().answers
            report(rotated=sorted(name for name in answers if old not in answers[name].keys))


if NAME == "trio":
    trio.run(run_on_loop, trio.sleep)
elif NAME == "asyncio":
    asyncio.run(run_on_loop(asyncio.sleep))
else:
    run_on_threads()
