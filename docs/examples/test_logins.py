"""Tests that no fault loses a login: a search with random faults, and a power cut."""

from contextlib import suppress

import trio

from trio_gossip import UnavailableError, open_member

WORKERS = ["a", "b", "c"]


async def worker(name):
    async with open_member(name, join=WORKERS):
        await trio.sleep_forever()


async def log_in(cluster, user):
    sessions = cluster.expiring("sessions", ttl=3600)
    sessions.set_json(user, True)
    await sessions.flush(timeout=5)


async def test_no_confirmed_login_is_lost(gossip_network):
    confirmed = []
    async with gossip_network.programs(worker, *WORKERS):
        await gossip_network.wait_agreed()
        async with gossip_network.random_faults("crash", "terminate"):
            for number in range(60):
                name = gossip_network.serving[number % len(gossip_network.serving)]
                with suppress(UnavailableError):
                    await log_in(gossip_network.cluster_of(name), f"user-{number}")
                    confirmed.append(f"user-{number}")
                await trio.sleep(0.5)

        sessions = gossip_network.cluster_of("a").expiring("sessions", ttl=3600)
        assert [user for user in confirmed if not sessions.get_json(user)] == []
    assert len(confirmed) > 30, "most logins have failed"


async def test_a_login_survives_a_power_cut(gossip_network):
    async with gossip_network.programs(worker, *WORKERS) as (a, b, _):
        await gossip_network.wait_agreed()
        await log_in(a, "ann")
        await trio.sleep(1)  # the connections are open now
        await log_in(a, "bob")
        gossip_network.isolate("a")
        await gossip_network.crash("a")
        await trio.sleep(1)
        assert b.expiring("sessions", ttl=3600).get_json("bob")
