"""Errors that say what to write instead, on trio, on asyncio and with threads."""

import asyncio
import math
from decimal import Decimal

import pytest
import trio

from trio_gossip import LocalProtocolError, MessageReceived, Topic, open_member, start_member
from trio_gossip_transports import Key

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"


@pytest.fixture(params=["trio", "asyncio", "threads"])
def run(request):
    """Return a function that runs an async check on a member of each kind."""

    async def open_and_check(check, options):
        async with open_member("a", HERE, **options) as cluster:
            await check(cluster)

    def run(check, **options):
        if request.param == "trio":
            trio.run(open_and_check, check, options)
        elif request.param == "asyncio":
            asyncio.run(open_and_check(check, options))
        else:
            # A blocking member never suspends the check, so one step ends it without an event loop.
            with start_member("a", HERE, **options) as cluster, pytest.raises(StopIteration):
                check(cluster).send(None)

    return run


def test_installing_a_key_on_a_plain_member_names_the_argument(run):
    async def check(cluster):
        with pytest.raises(LocalProtocolError, match="pass keyring= to open_member"):
            await cluster.keys.install(bytes(range(32)))

    run(check, plain=True)


def test_a_filter_in_place_of_a_number_says_how_to_filter(run):
    async def check(cluster):
        for tag in ("role=cache", {"role": "cache"}):
            with pytest.raises(TypeError, match=r"write owners\(key, tag=\.\.\.\)"):
                cluster.owners("k", tag)
        with pytest.raises(TypeError, match=r"MessageReceived.* write events\(\) .* isinstance"):
            cluster.events(MessageReceived)

    run(check)


def test_counts_and_limits_need_not_be_integers_but_must_reach_one(run):
    async def check(cluster):
        for count in (2, True, 1.0, Decimal(1)):
            assert [owner.name for owner in cluster.owners("k", count)] == ["a"]
        for limit in (True, 2.5, math.inf, Decimal(10)):
            cluster.events(limit).close()
        for too_low in (0, False, 0.5):
            with pytest.raises(LocalProtocolError, match="at least 1"):
                cluster.owners("k", too_low)
            with pytest.raises(LocalProtocolError, match="at least 1"):
                cluster.events(too_low)

    run(check)


def test_a_subscription_does_not_look_like_an_async_context_manager(run):
    async def check(cluster):
        for subscription in (
            cluster.subscribe("news"),
            cluster.subscribe(Topic("typed", str)),
            cluster.events(),
            cluster.shared.changes(),
        ):
            with subscription:
                assert not hasattr(subscription, "__aenter__")
                assert not hasattr(subscription, "__aexit__")

    run(check)


def test_a_value_that_is_not_bytes_names_the_other_ways_to_set_it(run):
    async def check(cluster):
        for keys in (cluster.state, cluster.shared, cluster.expiring("bids", ttl=5)):
            with pytest.raises(TypeError, match=r"bytes, not Decimal; .*set_json.*SharedValue"):
                keys.set("bid", Decimal(1))

    run(check)


def test_a_key_in_place_of_a_keyring_says_how_to_make_one():
    key = Key.generate()

    async def with_tasks():
        async with open_member("a", HERE, keyring=key):
            pass

    def with_threads():
        with start_member("a", HERE, keyring=key):
            pass

    for start in (lambda: trio.run(with_tasks), lambda: asyncio.run(with_tasks()), with_threads):
        with pytest.raises(TypeError, match=r"not Key; pass Keyring\(\[key\]\), or .*path"):
            start()
