"""The guide's counter, shared by Python members and members on hashicorp/memberlist."""

import base64
import json
import random
from contextlib import asynccontextmanager

import pytest
import trio

from tests.peers.programs import PATIENCE, PORT, go_counter, new_host, python_example, until
from tests.project.pages import load
from trio_gossip import Keyring, MessageReceived, open_member

pytestmark = [pytest.mark.peers, pytest.mark.needs("Go counter")]

Counter = load("examples", "replicated_counter").Counter
KEY = base64.b64encode(bytes(range(32))).decode()


@asynccontextmanager
async def python_member(seed, key="", label=""):
    """Yield a member that has joined ``seed``, and its address."""
    address = f"{new_host()}:{PORT}"
    keyring = Keyring([key]) if key else None
    async with open_member(
        "py",
        address,
        join=[seed.address],
        wire="memberlist",
        keyring=keyring,
        label=label,
        stream_timeout=PATIENCE,
    ) as member:
        yield member, address


async def next_message(events):
    with trio.fail_after(PATIENCE):
        while True:
            event = await anext(events)
            if isinstance(event, MessageReceived):
                return event.payload


@pytest.mark.parametrize("label", ["", "counter"], ids=["no label", "label"])
@pytest.mark.parametrize("key", ["", KEY], ids=["no key", "key"])
async def test_a_python_member_loads_changes_serves_and_hands_over_the_state(tmp_path, key, label):
    counter = Counter()
    merged = []

    def merge(data):
        merged.append(json.loads(data))
        counter.merge(data)

    async with (
        go_counter("first", tmp_path, key=key, label=label) as first,
        python_member(first, key, label) as (member, address),
    ):
        replica = await member.replicate("starts", snapshot=counter.snapshot, merge=merge)
        assert (counter.total, replica.loaded_from) == (1, first.address)

        replica.publish(counter.increment())
        await first.prints("starts: 2")

        counter.increment()  # not published, so that it travels only in a snapshot
        known = set(counter.counts)
        async with go_counter("second", tmp_path, address, key=key, label=label) as second:
            await second.prints("starts: 4")
            # Only a delta lacks the processes that every snapshot has.
            await until(lambda: any(counts and known.isdisjoint(counts) for counts in merged))
            assert counter.total == 4

            counter.increment()  # nor is this one
            await member.leave()
            await until(lambda: "starts: 5" in first.log + second.log)
            assert first.complaints() + second.complaints() == []


async def test_a_published_delta_reaches_go_without_a_snapshot(tmp_path):
    async with go_counter("go", tmp_path) as go, python_member(go) as (member, _):
        replica = await member.replicate("starts", snapshot=lambda: b"{}", merge=lambda data: None)
        replica.publish(Counter().increment())
        await go.prints("starts: 2")


async def test_a_state_and_a_reliable_message_of_five_megabytes_travel_both_ways(tmp_path):
    # Random names, so that Go's compression leaves the frames large too.
    names = random.Random(0)
    large = {base64.b64encode(names.randbytes(37_500)).decode(): 1 for _ in range(100)}
    counter = Counter()
    async with (
        go_counter("first", tmp_path, key=KEY) as first,
        python_member(first, KEY) as (member, address),
    ):
        await member.send_reliable(first.address, json.dumps(large).encode())
        await first.prints("starts: 101")
        await member.replicate("starts", snapshot=counter.snapshot, merge=counter.merge)
        assert counter.total == 101

        with member.events() as events:
            first.process.terminate()  # it hands its state over with SendReliable
            while json.loads(await next_message(events)) != counter.counts:
                pass  # its own delta may still be gossiped
        assert await first.process.wait() == 0

        async with go_counter("second", tmp_path, address, key=KEY) as second:
            await second.prints("starts: 102")
            assert first.complaints() + second.complaints() == []


@pytest.mark.parametrize("protected", [False, True], ids=["plain", "key and label"])
async def test_the_guides_two_programs_count_each_others_start(tmp_path, protected):
    options = {"key": KEY, "label": "counter"} if protected else {}
    variables = {f"TRIO_GOSSIP_{name.upper()}": value for name, value in options.items()}
    async with (
        go_counter("go", tmp_path, **options) as go,
        python_example("go_counter.py", tmp_path, go.address, **variables) as python,
    ):
        await python.prints("starts: 2")
        await go.prints("starts: 2")
        assert go.complaints() == []
