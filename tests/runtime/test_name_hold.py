"""Two processes with one name: the loser is not ready, and nobody redials in a loop."""

import random
from contextlib import suppress

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.world import seed_of, until
from tests.tiers import slow
from trio_gossip import Config, JoinError, PeerUnreachableError, open_cluster
from trio_gossip.testing import GossipNetwork

pytestmark = pytest.mark.long


async def start_twins(network, nursery, seeds):
    """Start seeds and the twins x and y, and return the members and cancel scopes by host."""
    members = {}
    scopes = {}

    async def run(number, name, host, delay):
        await trio.sleep(delay)
        config = Config.lan(name=name, seed=100 * network.seed + number, incarnation=1)
        with trio.CancelScope() as scopes[host]:
            async with (
                network.transport(host) as transport,
                open_cluster(config, transport) as members[host],
            ):
                with suppress(JoinError):
                    await members[host].join([f"{seed}:7946" for seed in seeds])
                await trio.sleep_forever()

    rows = [("web", "x", 3), ("web", "y", 3), *((seed, seed, 0) for seed in seeds)]
    for number, row in enumerate(rows):
        nursery.start_soon(run, number, *row)
    await trio.sleep(20)
    return members, scopes


@pytest.mark.parametrize("ending", ["holder crashes", "holder leaves", "all crash"])
def test_loser_is_ready_only_after_the_holder_has_gone(ending):
    async def play(network):
        async with trio.open_nursery() as nursery:
            members, scopes = await start_twins(network, nursery, "a")
            holder = members["a"].member("web").address.host
            loser = members["y" if holder == "x" else "x"]
            members["a"].expiring("revoked", ttl=3600).set_json("token", True)
            for _ in range(int(loser.config.job_patience)):
                await trio.sleep(1)
                assert members[holder].is_ready
                assert not loser.is_ready
            kind, advice = loser.trouble()
            assert kind == "refused"
            assert f"{holder}:7946 has this member's name" in advice

            if ending == "holder leaves":
                await members[holder].leave()
            if ending == "all crash":
                scopes["a"].cancel()
            scopes[holder].cancel()
            with trio.fail_after(60):
                await loser.wait_ready()
            if ending != "all crash":
                assert loser.expiring("revoked", ttl=3600).get("token")
            nursery.cancel_scope.cancel()

    network = GossipNetwork(0)
    network.run(play, network)


@pytest.mark.history(3)
def test_twins_at_two_seeds_cause_few_connections(gossip_seed):
    async def play(network):
        async with trio.open_nursery() as nursery:
            members, _ = await start_twins(network, nursery, "ab")
            members["a"].expiring("revoked", ttl=3600).set_json("token", True)
            await trio.sleep(10)
            assert members["a"].statistics().engine.counters["expiring_comparisons"] < 50
            nursery.cancel_scope.cancel()

    network = GossipNetwork(gossip_seed)
    network.run(play, network)


def test_loser_waits_while_the_holder_answers_and_then_catches_up():
    async def play(network):
        async with trio.open_nursery() as nursery:
            members, scopes = await start_twins(network, nursery, "a")
            holder = members["a"].member("web").address.host
            loser = members["y" if holder == "x" else "x"]
            scopes["a"].cancel()  # nobody repeats the report of the conflict
            await trio.sleep(60)
            readiness = driver_of(loser).features.readiness
            assert "has this member's name" in readiness.cause

            scopes[holder].cancel()
            causes = []
            readiness.listeners.append(lambda: causes.append(readiness.cause))
            with trio.fail_after(60):
                await loser.wait_ready()
            assert "this member is fetching the expiring keys" in causes
            nursery.cancel_scope.cancel()

    network = GossipNetwork(0)
    network.run(play, network)


@pytest.mark.parametrize(("host", "vanishes"), [("x", False), ("y", False), ("y", True)])
@pytest.mark.parametrize("downtime", [0.1, 3, 30])
def test_process_that_restarts_after_a_crash_stays_ready(host, vanishes, downtime):
    async def play(network):
        async with (
            network.transport("a") as seed_transport,
            open_cluster(Config.lan(name="a", seed=1), seed_transport),
        ):
            with trio.CancelScope() as crash:
                async with (
                    network.transport("x") as transport,
                    open_cluster(Config.lan(name="web", seed=2, incarnation=1), transport) as web,
                ):
                    await web.join(["a:7946"])
                    await trio.sleep(5)
                    if vanishes:
                        network.add_host("y")
                        network.partition("x", ["a", "y"])
                    crash.cancel()
                    await trio.sleep_forever()
            await trio.sleep(downtime)
            async with (
                network.transport(host) as transport,
                open_cluster(Config.lan(name="web", seed=3, incarnation=50), transport) as web,
            ):
                await web.join(["a:7946"])
                with trio.fail_after(1):
                    await web.wait_ready()
                for _ in range(200):
                    await trio.sleep(0.1)
                    assert web.is_ready

    network = GossipNetwork(0)
    network.run(play, network)


@pytest.mark.history(4)
def test_readiness_of_twins_at_two_seeds_does_not_flap(gossip_seed):
    async def play(network):
        async with trio.open_nursery() as nursery:
            members, _ = await start_twins(network, nursery, "ab")
            # A twin may learn late that it has lost: a seed tells it only if the claim that the
            # seed happens to verify came directly from that twin.
            losers = set()
            for _ in range(600):
                await trio.sleep(0.1)
                unready = {twin for twin in "xy" if not members[twin].is_ready}
                assert losers <= unready, "a loser became ready again"
                losers = unready
            assert losers
            nursery.cancel_scope.cancel()

    network = GossipNetwork(gossip_seed)
    network.run(play, network)


@pytest.mark.parametrize("ending", [slow("crash"), "leave"])
def test_twins_that_both_lost_say_so_until_one_stops(ending, caplog):
    async def play(network):
        async with trio.open_nursery() as nursery:
            # Each twin reaches another seed first.
            network.set_link("x", "b", latency=0.005)
            network.set_link("y", "a", latency=0.005)
            members, scopes = await start_twins(network, nursery, "ab")
            assert members["a"].member("web").address != members["b"].member("web").address
            for seed in "ab":
                members[seed].expiring("revoked", ttl=3600).set_json(seed, True)
            await trio.sleep(members["x"].config.job_patience)
            for twin, other in ("xy", "yx"):
                assert not members[twin].is_ready
                kind, advice = members[twin].trouble()
                assert kind == "refused"
                assert f"{other}:7946 has this member's name" in advice
            assert "the name web is used at both" in caplog.text

            if ending == "leave":
                await members["x"].leave()
            scopes["x"].cancel()
            with trio.fail_after(60):
                await members["y"].wait_ready()
            revoked = members["y"].expiring("revoked", ttl=3600)
            assert revoked.get("a")
            assert revoked.get("b")
            assert members["y"].trouble() is None
            nursery.cancel_scope.cancel()

    network = GossipNetwork(0)
    network.run(play, network)


def test_loser_cannot_flush():
    async def play(network):
        async with trio.open_nursery() as nursery:
            members, _ = await start_twins(network, nursery, "a")
            holder = members["a"].member("web").address.host
            revoked = members["y" if holder == "x" else "x"].expiring("revoked", ttl=3600)
            revoked.set_json("token", True)
            with trio.fail_after(1), pytest.raises(PeerUnreachableError):
                await revoked.flush()
            nursery.cancel_scope.cancel()

    network = GossipNetwork(0)
    network.run(play, network)


def test_loser_gives_up_its_running_job():
    running = set()

    async def work(host):
        running.add(host)
        try:
            await trio.sleep_forever()
        finally:
            running.remove(host)

    async def play(network):
        async with trio.open_nursery() as nursery:
            network.partition("y", ["a", "x"])
            members, _ = await start_twins(network, nursery, "a")
            for host in "xy":
                members[host].add_singleton("job", work, host)
            await trio.sleep(20)
            assert running == {"x", "y"}

            network.heal()
            network.partition("x", "y")  # or the join itself would find the name taken
            await members["y"].join(["a:7946"])
            await trio.sleep(40)
            assert running == {"x"}
            nursery.cancel_scope.cancel()

    network = GossipNetwork(0)
    network.run(play, network)


@pytest.mark.history(6)
def test_surviving_twin_is_ready_and_has_all_keys_after_a_random_history(gossip_seed):
    rng = random.Random(gossip_seed)

    async def play(network):
        async with trio.open_nursery() as nursery:
            members, scopes = await start_twins(network, nursery, rng.choice(["a", "ab"]))
            keys = [f"token{number}" for number in range(3)]
            for key in keys:
                network.cut(*rng.sample(sorted(members), 2))
                members["a"].expiring("revoked", ttl=3600).set_json(key, True)
                await trio.sleep(rng.uniform(0, 8))
                network.heal()

            gone, survivor = rng.sample("xy", 2)
            if rng.random() < 0.5:
                await members[gone].leave()
            scopes[gone].cancel()
            await trio.sleep(45)
            for _ in range(20):
                await trio.sleep(0.5)
                assert members[survivor].is_ready
            revoked = members[survivor].expiring("revoked", ttl=3600)
            assert all(revoked.get(key) for key in keys)
            nursery.cancel_scope.cancel()

    network = GossipNetwork(gossip_seed)
    network.run(play, network)


async def test_a_successor_does_not_wait_for_its_turn_in_the_reporters_probes(world):
    *peers, holder = await world.cluster_of("abcdefghijklmnopq")
    await trio.sleep(10)
    successor = await world.start("q", host="10.0.1.1", incarnation=2000, seed=1)
    with pytest.raises(JoinError):
        await successor.join([seed_of("a")])
    await trio.sleep(3)
    assert not successor.is_ready

    await holder.leave()
    await until(lambda: all(peer.member("q").address == successor.local.address for peer in peers))
    with trio.fail_after(5):
        await successor.wait_ready()
