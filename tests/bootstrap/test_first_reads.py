"""A member that has not had its cluster's keys says so, and does not say that a key is not set."""

from contextlib import asynccontextmanager

import pytest
import trio

from trio_gossip import Key, Keyring, PeerUnreachableError, SharedValue, open_member

pytestmark = pytest.mark.long

OLD = "10.1.0.1"
NEW = "10.1.0.2"
THIRD = "10.1.0.3"
KEY = Key.generate()
STORE = "keys.db"
COUNT = SharedValue("count", int, default=0)


def program(key=KEY, **options):
    async def main(name):
        settings = {"join": ["seeds"], "cluster": "shop", "keyring": Keyring([key])} | options
        async with open_member(name, **settings):
            await trio.sleep_forever()

    return main


def revoked(member):
    return member.expiring("revoked", ttl=3600)


def reads_of(member):
    views = member.shared, revoked(member)
    reads = [(view.get, key) for view in views for key in ("count", COUNT)]
    reads += [(view.items, prefix) for view in views for prefix in ("", COUNT)]
    reads += [(read, "count") for view in views for read in (view.get_text, view.get_json)]
    return [*reads, (revoked(member).time_left, "token")]


def assert_refuses(member, cause=""):
    for read, key in reads_of(member):
        with pytest.raises(PeerUnreachableError, match=f"not had the cluster's keys yet.*{cause}"):
            read(key)


def assert_has_keys(member):
    assert (member.shared.get(COUNT), revoked(member).get_json("token")) == (41, True)


@pytest.fixture
def network(gossip_network):
    for host in (OLD, NEW, THIRD):
        gossip_network.add_host(host)
    gossip_network.set_name("seeds", OLD)
    return gossip_network


@asynccontextmanager
async def old_member(network, **options):
    async with network.programs(program(**options), "old", host=OLD) as (old,):
        old.shared.set(COUNT, 41)
        revoked(old).set_json("token", True)
        await network.run_for(5)
        yield old


def dns_outage(network):
    return network.unresolvable("seeds", temporary=True, source=NEW)


def newcomers(network, *names, **options):
    return network.programs(program(**options), *(names or ["new"]), host=NEW)


@pytest.mark.parametrize("names", [["a"], ["a", "b"]])
async def test_reads_raise_for_as_long_as_dns_is_down_and_then_are_right(network, names, caplog):
    async with old_member(network):
        outage = dns_outage(network)
        async with newcomers(network, *names) as members:
            assert "reads raise until the keys arrive: DNS gives no answer" in caplog.text
            await network.run_for(90)
            for member in members:
                assert_refuses(member, "DNS gives no answer for the seed seeds")
                assert not member.is_ready
            outage.end()
            for member in members:
                await member.wait_ready()
                assert_has_keys(member)


async def test_a_member_without_the_keys_writes_watches_and_reads_the_state_of_members(network):
    async with old_member(network) as old:
        outage = dns_outage(network)
        async with newcomers(network) as (new,):
            new.shared.set("early", b"1")
            revoked(new).set("early", b"2")
            assert not new.shared.delete("absent")
            new.state.set("role", b"web")
            assert new.state.get("role") == b"web"
            assert_refuses(new)
            with new.shared.changes("count") as changes:
                outage.end()
                assert (await anext(changes)).value == b"41"
            await network.run_for(5)
            assert (old.shared.get("early"), revoked(old).get("early")) == (b"1", b"2")


async def test_a_flush_waits_for_dns_no_longer_than_jobs_do(network):
    async with old_member(network):
        outage = dns_outage(network)
        async with newcomers(network) as (new,):
            revoked(new).set("early", b"1")
            with trio.fail_after(20), pytest.raises(PeerUnreachableError, match="cut off"):
                await revoked(new).flush()
            outage.end()
            await new.wait_ready()
            assert await revoked(new).flush() == ()


async def test_a_wrong_key_is_named(network):
    async with old_member(network), newcomers(network, key=Key.generate()) as (new,):
        await network.run_for(40)
        assert_refuses(new, "key")


async def test_a_missing_quorum_is_named_and_one_that_is_lost_later_stops_no_read(network):
    async with old_member(network, quorum=[OLD]):
        cut = network.isolate(NEW)
        async with newcomers(network, quorum=[OLD]) as (new,):
            assert_refuses(new, "quorum")
            cut.end()
            await new.wait_ready()
            network.isolate(NEW)
            await network.run_for(60)
            assert not new.is_ready
            assert_has_keys(new)


async def test_a_locked_store_is_named_and_counts_once_it_is_read(network):
    async with old_member(network, store=STORE):
        await network.terminate("old")
        network.unresolvable("seeds", temporary=True)
        lock = network.lock_store(OLD)
        member = await network.restart("old")
        assert_refuses(member, "another process has locked it")
        lock.end()
        await network.run_for(5)
        assert_has_keys(member)


@pytest.mark.parametrize("options", [{}, {"quorum": [OLD]}], ids=str)
async def test_saved_keys_count_at_a_restart_without_dns(network, options):
    async with old_member(network, **options), newcomers(network, store=STORE, **options):
        await network.terminate("new")
        dns_outage(network)
        await network.terminate("old")
        member = await network.restart("new")
        assert_has_keys(member)
        await network.run_for(30)
        assert member.is_ready == (not options)


@pytest.mark.parametrize("stop", ["crash", "terminate"])
async def test_saved_writes_of_a_member_without_the_keys_do_not_pass_for_them(network, stop):
    async with old_member(network):
        outage = dns_outage(network)
        async with newcomers(network, store=STORE) as (new,):
            new.shared.set("early", b"1")
            revoked(new).set("early", b"2")
            await network.run_for(2)
            await getattr(network, stop)("new")
            new = await network.restart("new")
            assert_refuses(new, "DNS")

            outage.end()
            await new.wait_ready()
            await network.terminate("new")
            dns_outage(network)
            new = await network.restart("new")
            assert_has_keys(new)
            assert new.shared.get("early") == b"1"


async def test_a_store_that_was_written_without_the_record_of_its_filling_counts(network):
    async with network.cluster("laptop", store=STORE) as member:
        member.shared.set(COUNT, 41)
        await member.confirm()
    network.unresolvable("seeds", temporary=True)
    async with network.programs(program(store=STORE), "laptop") as (member,):
        assert member.shared.get(COUNT) == 41


async def test_a_reload_during_an_outage_of_dns_hands_over_no_empty_state(network):
    async with old_member(network), trio.open_nursery() as nursery:
        outage = dns_outage(network)
        async with newcomers(network, "first") as (first,):
            first.shared.set("early", b"1")  # so that its drain waits for a peer
            has_begun = trio.Event()

            @first.answers("work")
            async def work(_):
                has_begun.set()
                await trio.sleep(4)
                return b""

            nursery.start_soon(first.ask, "first", "work", b"")
            await has_begun.wait()
            nursery.start_soon(network.terminate, "first")
            await network.run_for(0.1)
            began = network.now
            async with newcomers(network, "second") as (second,):
                assert network.now - began < 3  # the first may have replicas to hand over
                await network.run_for(40)
                assert_refuses(second, "DNS")
                outage.end()
                await second.wait_ready()
                assert_has_keys(second)


@pytest.mark.parametrize("join", [[], [NEW]], ids=str)
async def test_a_script_that_waits_for_the_keys_ends_no_wait_for_dns(network, join):
    async with old_member(network):
        outage = dns_outage(network)
        async with (
            newcomers(network, "a", "b") as (first, _),
            newcomers(network, "script", join=join) as (script,),
            newcomers(network, "second") as (second,),
        ):
            await network.run_for(10)  # the script gives up a minute after its start
            for member in (first, script, second):
                assert_refuses(member)
            outage.end()
            await network.run_for(10)
            for member in (first, script, second):
                assert_has_keys(member)


async def test_the_workers_of_a_first_host_are_ready_once_dns_says_no_such_name(network):
    network.unresolvable("seeds")
    outage = dns_outage(network)
    async with newcomers(network, "a", "b", "c") as members:
        await network.run_for(60)
        outage.end()
        await network.run_for(5)
        assert [member.is_ready for member in members] == [True] * 3
        assert [member.shared.get(COUNT) for member in members] == [0] * 3


@pytest.mark.history(8)
async def test_one_host_without_dns_holds_up_no_host_of_a_new_cluster(network):
    network.set_name("seeds", OLD, NEW, THIRD)
    dns_outage(network)
    main = program(start_timeout=1)
    async with (
        network.programs(main, "a", "b", "c", "d", host=NEW) as without_dns,
        network.programs(main, "e", host=OLD) as (second,),
        network.programs(main, "f", host=THIRD) as (third,),
    ):
        await network.run_for(10)
        assert all(member.is_ready for member in (*without_dns, second, third))


async def test_a_neighbour_with_the_keys_makes_up_for_dns(network):
    async with old_member(network), newcomers(network, "first"):
        dns_outage(network)
        async with newcomers(network, "second") as (second,):
            assert_has_keys(second)


@pytest.mark.parametrize("join", [[], [NEW], [THIRD], ["gone"]], ids=str)
async def test_a_member_that_has_found_that_it_is_alone_reads_at_once(network, join):
    network.unresolvable("gone")
    async with newcomers(network, join=join) as (new,):
        assert (new.shared.get(COUNT), revoked(new).items()) == (0, [])


async def test_the_kit_starts_the_programs_of_a_quorum_so_that_each_can_read(gossip_network):
    hosts = ["a", "b", "c", "d", "e"]
    counts = {}

    async def main(name):
        async with open_member(name, join=hosts, quorum=hosts) as member:
            counts[name] = member.shared.get(COUNT)
            await trio.sleep_forever()

    async with gossip_network.programs(main, *hosts):
        assert counts == dict.fromkeys(hosts, 0)


@asynccontextmanager
async def launched(network, name, host, **options):
    """Run a program, and yield its member while it is still starting."""

    async def run():
        async with network.programs(program(**options), name, host=host):
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        await trio.sleep(0.01)
        yield network.cluster_of(name)
        nursery.cancel_scope.cancel()


async def test_newcomers_and_their_script_wait_together_for_a_slow_seed(network):
    seeds = [OLD, NEW, THIRD]
    async with old_member(network):
        network.pause("old").end_after(7)
        async with (
            launched(network, "a", NEW, join=seeds) as a,
            launched(network, "b", THIRD, join=seeds) as b,
            launched(network, "script", NEW, join=[]) as script,
        ):
            await trio.sleep(6)
            for member in (a, b, script):
                assert_refuses(member)
            for member in (a, b, script):
                with trio.fail_after(10):
                    await member.wait_ready()
                assert_has_keys(member)


@pytest.mark.parametrize("fault", ["pause", "cut", "crash"])
async def test_a_first_catch_up_waits_for_its_only_peer_unless_that_has_ended(network, fault):
    async with old_member(network) as old:
        network.slow(0.05)
        async with launched(network, "new", NEW, join=[f"{OLD}:7946"]) as new:
            await new.wait_member(old.local.name)
            if fault == "crash":
                await network.crash("old")
            else:
                (network.pause("old") if fault == "pause" else network.isolate(NEW)).end_after(20)
                await trio.sleep(19)
                assert_refuses(new)
            with trio.fail_after(10):
                await new.wait_ready()
            if fault != "crash":
                assert_has_keys(new)


@asynccontextmanager
async def cut_off_in_first_catch_up(network):
    """Yield a member whose only peer has fallen silent before it has sent its keys."""
    async with old_member(network):
        network.slow(0.05)
        async with launched(network, "new", NEW, join=[f"{OLD}:7946"]) as new:
            await new.wait_member("old")
            network.isolate(OLD)
            yield new


async def test_forgetting_the_lost_peer_ends_the_wait_for_its_keys(network):
    async with cut_off_in_first_catch_up(network) as new:
        await trio.sleep(20)
        assert_refuses(new)
        await new.forget("old")
        with trio.fail_after(10):
            await new.wait_ready()


async def test_a_script_does_not_prolong_the_wait_for_a_lost_peer(network, monkeypatch):
    monkeypatch.setattr("trio_gossip.services._state.holders.FIRST_KEYS_SECONDS", 30)
    async with cut_off_in_first_catch_up(network) as new:
        await trio.sleep(25)
        async with launched(network, "script", NEW, join=[]):
            await trio.sleep(2)
        assert_refuses(new)
        with trio.fail_after(15):
            await new.wait_ready()


async def test_a_member_with_a_wrong_clock_does_not_await_a_paused_peer_beside_a_live_one(network):
    async with old_member(network), network.programs(program(), "third", host=THIRD):
        network.set_clock(NEW, 600)
        network.pause("third")
        async with launched(network, "new", NEW) as new:
            with trio.fail_after(60):
                await new.wait_ready()
            assert new.shared.get(COUNT) == 41


async def test_two_new_hosts_wait_for_a_holder_that_is_cut_off_from_both(network):
    async with old_member(network):
        network.slow(0.05)
        seeds = [f"{OLD}:7946"]
        async with (
            launched(network, "a", NEW, join=seeds) as a,
            launched(network, "b", THIRD, join=seeds) as b,
        ):
            await b.wait_member("old")
            network.isolate(OLD).end_after(20)
            await trio.sleep(19)
            for member in (a, b):
                assert_refuses(member)
            for member in (a, b):
                with trio.fail_after(30):
                    await member.wait_ready()
                assert_has_keys(member)
