"""A member of either version that makes traffic and reports it, until its input ends.

Arguments: a name for this process, and the options of ``open_member`` as JSON. Each line of output
is ``[event, value]``. A line of input ends only the traffic. A failed call or write ends the
process. The previous release runs this program too, so it uses nothing that is newer.
"""

import json
import logging
import random
import sys
import time
from dataclasses import dataclass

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
LOOK_UP = Call("look up", str, bool)

BURST_CALLS = 12
HOUR = 3600


def report(event, value=None):
    # One write, because a warning can come from another thread.
    sys.stdout.write(json.dumps([event, value]) + "\n")
    sys.stdout.flush()


class WarningReporter(logging.StreamHandler):
    """Reports each warning, and still shows it on standard error."""

    def emit(self, record):
        report("warning", record.getMessage())
        super().emit(record)


class Rounds:
    """Counts from 0, and rests longer after a slow round, so that a busy machine keeps up."""

    def __init__(self):
        self._number = -1
        self._began = trio.current_time()

    def __aiter__(self):
        return self

    async def __anext__(self):
        duration = trio.current_time() - self._began
        await trio.sleep(min(0.05 + 4 * duration, 2))
        self._began = trio.current_time()
        self._number += 1
        return self._number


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
    """Report when this run begins and ends, by the clock that all processes of a machine share."""
    report("leading", time.monotonic())
    try:
        await trio.sleep_forever()
    finally:
        with trio.CancelScope(shield=True):
            await trio.sleep(0.2)  # the last item of work, for which the next runner has to wait
        report("led", time.monotonic())


async def listen(messages):
    async for message in messages:
        sender, number = message.json()
        report(f"from {sender}", number)


async def follow_presence(cluster, name):
    with cluster.presence.enter("lobby", name):
        async for entries in cluster.presence.changes("lobby"):
            report("present", sorted(entry.who for entry in entries))


async def replicate_names(cluster, name, *, save):
    """Add this process to a replica."""
    names = {name}

    def snapshot():
        return json.dumps(sorted(names)).encode()

    def merge(data):
        names.update(json.loads(data))

    await cluster.replicate("names", snapshot=snapshot, merge=merge, save=save)
    report("replica", sorted(names))


async def make_traffic(cluster, name, stop):
    """Call, publish and write in each round. Only the shared keys of odd rounds stay."""
    tokens = cluster.expiring("tokens", ttl=HOUR)
    async for number in Rounds():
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


async def make_confirmed_writes(cluster, name, stop):
    """Confirm a shared and an expiring key in each round, and ask a member whether it has them."""
    tokens = cluster.expiring("tokens", ttl=HOUR)
    async for number in Rounds():
        key = f"{name}/confirmed/{number}"
        cluster.shared.set_text(key, key)
        tokens.set_text(key, key)
        await cluster.confirm()
        report("confirmed", key)
        if not await cluster.ask_any("role=web", LOOK_UP, key, timeout=30):
            report("not found", key)
        if stop.is_set():
            return


async def make_large_calls(cluster, name, stop):
    """Send and receive 100 kB to 1 MB in each call, beside the small calls."""
    randomness = random.Random(name)
    async for number in Rounds():
        size = randomness.randint(100_000, 1_000_000)
        text = randomness.randbytes(size // 2).hex()
        # The test waits for a call between each pair, which would take long to happen by chance.
        peers = [each for each in cluster.members() if each.name != cluster.local.name]
        in_turn = peers[number % len(peers)] if peers else None
        request = Text(name, number, text)
        response = await cluster.ask_any("role=web", REVERSE, request, prefer=in_turn, timeout=30)
        assert response == text[::-1]
        report("large call", number)
        if stop.is_set():
            return


async def make_bursts_of_calls(cluster, name, stop):
    """Make several calls at once, because a call that is alone on its connection has no stamp."""

    async def call(text):
        assert await cluster.ask_any("role=web", ECHO, text, timeout=30) == text
        report("call of a burst", text)

    async for burst in Rounds():
        async with trio.open_nursery() as calling:
            for number in range(BURST_CALLS):
                calling.start_soon(call, f"{name}/{burst}/{number}")
        if stop.is_set():
            return


async def report_end_of_readiness(cluster):
    while cluster.is_ready:  # no event announces the end of a lease
        await trio.sleep(0.05)
    report("not ready")


async def main(name, options):
    report("version", VERSION)
    async with open_member(tags={"role": "web"}, **options) as cluster:
        tokens = cluster.expiring("tokens", ttl=HOUR)

        @cluster.answers(LOOK_UP)
        async def look_up(key):
            return cluster.shared.get_text(key) == tokens.get_text(key) == key

        cluster.answers(DOUBLE)(double)
        cluster.answers(REVERSE)(reverse)
        cluster.answers(ECHO)(echo)
        await cluster.wait_ready()
        report("keys", [each.key for each in cluster.shared.items()])
        report("tokens", [each.key for each in tokens.items()])
        await replicate_names(cluster, name, save=bool(options.get("store")))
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
                    working.start_soon(make_confirmed_writes, cluster, name, stop)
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
    trio.run(main, sys.argv[1], json.loads(sys.argv[2]))
