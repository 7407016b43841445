"""A member of either version that makes traffic and reports it, until its input ends.

Arguments: a name, the store, the address, further options of ``open_member`` as JSON, and the
seeds. Each line of output is ``[event, value]``. A line of input ends only the traffic.
"""

import json
import logging
import random
import sys
from dataclasses import dataclass
from itertools import count

import trio

from trio_gossip import Call, current_job, open_member
from trio_gossip._util.version import VERSION


@dataclass
class Number:
    caller: str
    value: int


@dataclass
class Text:
    caller: str
    number: int
    text: str


DOUBLE = Call("double", Number, Number)
REVERSE = Call("reverse", Text, str)
ECHO = Call("echo", str, str)

BURST_CALLS = 12


def report(event, value=None):
    # One write, because a warning can come from another thread.
    sys.stdout.write(json.dumps([event, value]) + "\n")
    sys.stdout.flush()


class WarningReporter(logging.StreamHandler):
    """Reports each warning, and still shows it on standard error."""

    def emit(self, record):
        report("warning", record.getMessage())
        super().emit(record)


async def double(number):
    report("doubled", f"{number.caller}/{number.value}")
    return Number(number.caller, 2 * number.value)


async def reverse(request):
    report(f"reversed for {request.caller}", request.number)
    return request.text[::-1]


async def echo(text):
    report("echoed", text)
    return text


async def migrate():
    report("migrated")


async def tick():
    report("period", current_job().period)


async def lead():
    report("leading")
    await trio.sleep_forever()


async def listen(messages):
    async for message in messages:
        sender, number = message.json()
        report(f"from {sender}", number)


async def follow_presence(cluster, name):
    with cluster.presence.enter("lobby", name):
        async for entries in cluster.presence.changes("lobby"):
            report("present", sorted(entry.who for entry in entries))


async def replicate_names(cluster, name):
    """Add this member to a replica that is saved."""
    names = {name}

    def snapshot():
        return json.dumps(sorted(names)).encode()

    def merge(data):
        names.update(json.loads(data))

    await cluster.replicate("names", snapshot=snapshot, merge=merge, save=True)
    report("replica", sorted(names))


async def make_traffic(cluster, name, stop):
    """Call, publish and write in each round. Only the shared keys of odd rounds stay."""
    tokens = cluster.expiring("tokens", ttl=3600)
    report("keys", [each.key for each in cluster.shared.items()])
    report("tokens", [each.key for each in tokens.items()])
    for number in count():
        response = await cluster.ask_any("role=web", DOUBLE, Number(name, number), timeout=30)
        assert response == Number(name, 2 * number)
        cluster.publish_json("rounds", [name, number])
        cluster.shared.set_json(f"{name}/{number}", number)
        tokens.set_json(f"{name}/{number}", number)
        report("round", number)
        if number % 2:
            cluster.shared.delete(f"{name}/{number - 1}")
            if stop.is_set():
                return
        await trio.sleep(0.05)


async def make_large_calls(cluster, name, stop):
    """Send and receive 100 kB to 1 MB in each call, beside the small calls."""
    randomness = random.Random(name)
    for number in count():
        size = randomness.randint(100_000, 1_000_000)
        text = randomness.randbytes(size // 2).hex()
        response = await cluster.ask_any("role=web", REVERSE, Text(name, number, text), timeout=30)
        assert response == text[::-1]
        report("large call", number)
        if stop.is_set():
            return
        await trio.sleep(0.1)


async def make_bursts_of_calls(cluster, name, stop):
    """Make several calls at once, because a call that is alone on its connection has no stamp."""

    async def call(text):
        assert await cluster.ask_any("role=web", ECHO, text, timeout=30) == text
        report("call of a burst", text)

    for burst in count():
        async with trio.open_nursery() as calling:
            for number in range(BURST_CALLS):
                calling.start_soon(call, f"{name}/{burst}/{number}")
        if stop.is_set():
            return
        await trio.sleep(0.1)


async def report_end_of_readiness(cluster):
    while cluster.is_ready:  # no event announces the end of a lease
        await trio.sleep(0.05)
    report("not ready")


async def main(name, store, address, further_options, *seeds):
    report("version", VERSION)
    options = {"join": seeds, "store": store, "tags": {"role": "web"}} | json.loads(further_options)
    async with open_member(name, address, **options) as cluster:
        cluster.answers(DOUBLE)(double)
        cluster.answers(REVERSE)(reverse)
        cluster.answers(ECHO)(echo)
        await cluster.wait_ready()
        await replicate_names(cluster, name)
        await cluster.run_once("migrate", migrate)
        cluster.add_cron("tick", "* * * * * *", tick)
        cluster.add_singleton("lead", lead)
        stop = trio.Event()
        with cluster.subscribe("rounds") as messages:
            async with trio.open_nursery() as listening:
                listening.start_soon(listen, messages)
                listening.start_soon(follow_presence, cluster, name)
                async with trio.open_nursery() as working:
                    working.start_soon(make_traffic, cluster, name, stop)
                    working.start_soon(make_large_calls, cluster, name, stop)
                    working.start_soon(make_bursts_of_calls, cluster, name, stop)
                    await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)
                    stop.set()
                report("traffic ended")
                listening.start_soon(report_end_of_readiness, cluster)
                await trio.to_thread.run_sync(sys.stdin.read, abandon_on_cancel=True)
                listening.cancel_scope.cancel()


if __name__ == "__main__":
    logging.getLogger("trio_gossip").addHandler(WarningReporter())
    trio.run(main, *sys.argv[1:])
