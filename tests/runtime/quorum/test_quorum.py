"""What a member does with and without the lease of its quorum, in the test kit."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import PeerUnreachableError, QuestionRefusedError, open_member, start_member

HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
LEASE = 3.0


@asynccontextmanager
async def site(network, workers, quorum, **settings):
    """Run some workers on each host, and yield them by name: ``a0``, ``a1``, ``b0`` and so on."""
    hosts = HOSTS[: len(workers)]

    async def worker(name):
        options = {"join": hosts, "quorum": quorum, "tags": {"role": name}, **settings}
        async with open_member(cluster="shop", **options) as member:

            @member.answers("who")
            async def who(question):
                return name.encode()

            await trio.sleep_forever()

    members = {}
    async with AsyncExitStack() as stack:
        for host in hosts:
            network.add_host(host)
        for letter, host, count in zip("abc", hosts, workers, strict=False):
            names = [f"{letter}{number}" for number in range(count)]
            started = await stack.enter_async_context(network.programs(worker, *names, host=host))
            members |= zip(names, started, strict=True)
        for member in members.values():
            await member.wait_ready()
        await network.run_for(2)
        yield members
        network.heal()


def tokens(member):
    return member.expiring("tokens", ttl=600)


def block_connections(network, host):
    """Let a host send and receive packets, but open and accept no connection."""
    return [network.firewall(datagrams=True, **{end: host}) for end in ("source", "target")]


@pytest.mark.long
async def test_without_a_lease_only_local_work_and_direct_calls_go_on(gossip_network):
    async with site(gossip_network, (1, 1), HOSTS[:1]) as members:
        far = members["b0"]
        gossip_network.partition(HOSTS[:1], HOSTS[1:2])
        await gossip_network.run_for(LEASE)
        assert not far.is_ready
        tokens(far).set("k", b"v")
        far.shared.set("k", b"v")
        assert (tokens(far).get("k"), far.shared.get("k")) == (b"v", b"v")
        assert await far.ask(far.local.name, "who", b"") == b"b0"
        with pytest.raises(PeerUnreachableError, match=r"no quorum: 10\.0\.0\.1 does not respond"):
            await tokens(far).flush()
        with pytest.raises(QuestionRefusedError) as caught:
            await far.ask_any("role=b0", "who", b"")
        assert caught.value.reason == "not ready"
        with pytest.raises(
            QuestionRefusedError,
            match="no owner of the key is ready, and this member has no quorum",
        ):
            await far.ask_owner("key", "who", b"", tag="role=b0")


@pytest.mark.long
async def test_a_flush_that_is_waiting_raises_when_the_lease_ends(gossip_network):
    async with site(gossip_network, (1, 2), HOSTS[:1]) as members:
        far = members["b0"]
        tokens(far).set("first", b"v")
        await tokens(far).flush()
        gossip_network.partition(HOSTS[:1], HOSTS[1:2])
        tokens(far).set("k", b"v")
        with pytest.raises(PeerUnreachableError, match="no quorum"):
            await tokens(far).flush()


@pytest.mark.long
async def test_a_paused_member_is_not_ready_before_any_of_its_tasks_has_run(gossip_network):
    async with site(gossip_network, (1, 1), HOSTS[:1]) as members:
        with gossip_network.pause(members["a0"]):
            await gossip_network.run_for(LEASE)
        assert not members["a0"].is_ready
        await members["a0"].wait_ready()


@pytest.mark.parametrize(
    "workers",
    [(1, 1), *(pytest.param(workers, marks=pytest.mark.long) for workers in [(1, 6), (2, 10)])],
)
async def test_a_referee_serves_within_seconds_and_through_the_healing(gossip_network, workers):
    async with site(gossip_network, workers, HOSTS[:1]) as members:
        referee = members["a0"]
        tokens(referee).set("first", b"v")
        await gossip_network.run_for(2)
        readiness = []
        driver_of(referee).features.readiness.listeners.append(
            lambda: readiness.append(referee.is_ready)
        )
        gossip_network.partition(HOSTS[:1], HOSTS[1:2])
        tokens(referee).set("k", b"v")
        assert await tokens(referee).flush(timeout=10) == ()
        assert await referee.ask_owner("key", "who", b"") in (b"a0", b"a1")
        await gossip_network.run_for(10)
        gossip_network.heal()
        await members["b0"].wait_ready()
        assert tokens(members["b0"]).get("k") == b"v"
        assert all(readiness)


@pytest.mark.long
async def test_a_lapse_is_logged_with_its_hosts_and_so_is_its_end(gossip_network, caplog):
    async with site(gossip_network, (1, 1, 1), HOSTS) as members:
        await gossip_network.run_for(LEASE)
        caplog.clear()
        with gossip_network.partition(HOSTS[:2], HOSTS[2:]):
            await gossip_network.run_for(LEASE + 0.5)
        await members["c0"].wait_ready()
    assert "no quorum: 10.0.0.1 does not respond, 10.0.0.2 does not respond" in caplog.text
    assert "but still reads and writes its own copy of the keys" in caplog.text
    assert "has its quorum, but 10.0.0.3 does not respond" in caplog.text
    assert "has its quorum again" in caplog.text


@pytest.mark.long
async def test_a_member_is_ready_when_it_has_opened_beside_its_referee(gossip_network):
    was_ready = []

    async def newcomer(name):
        async with open_member(cluster="shop", join=HOSTS[:1], quorum=HOSTS[:1]) as member:
            was_ready.append(member.is_ready)
            await trio.sleep_forever()

    async with site(gossip_network, (1,), HOSTS[:1]) as members:
        tokens(members["a0"]).set("k", b"v")
        async with gossip_network.programs(newcomer, "new", host=HOSTS[1]):
            await gossip_network.run_for(2)
    assert was_ready == [True]


async def test_a_name_of_the_own_host_may_resolve_to_loopback(gossip_network):
    gossip_network.set_name("own-name", "127.0.1.1")
    async with gossip_network.clusters("a", quorum=["own-name"]) as (member,):
        await member.wait_ready()
        assert member.is_ready


@pytest.mark.long
async def test_stale_neighbours_do_not_vouch_for_each_other(gossip_network):
    async with site(gossip_network, (1, 3), HOSTS[:1]) as members:
        far = [members[name] for name in ("b0", "b1", "b2")]
        with gossip_network.partition(HOSTS[:1], HOSTS[1:2]):
            await gossip_network.run_for(LEASE)
            blocked = gossip_network.firewall(datagrams=True, source=HOSTS[1], target=HOSTS[0])
            tokens(members["a0"]).set("k", b"v")
            await gossip_network.run_for(1)
        # The referee acks again, but no comparison with it is possible yet.
        await gossip_network.run_for(4)
        assert not any(member.is_ready for member in far)
        blocked.end()
        for member in far:
            await member.wait_ready()
            assert tokens(member).get("k") == b"v"


@pytest.mark.long
async def test_a_member_with_a_blocked_port_does_not_keep_all_others_from_catching_up(
    gossip_network,
):
    async with site(gossip_network, (1, 1, 1), HOSTS[:1]) as members:
        block_connections(gossip_network, HOSTS[2])
        tokens(members["a0"]).set("k", b"v")
        await gossip_network.run_for(1)
        await gossip_network.crash(members["a0"])
        await gossip_network.run_for(2 * LEASE)
        referee = await gossip_network.restart("a0")
        with trio.fail_after(30):
            await referee.wait_ready()
            await members["b0"].wait_ready()
        assert tokens(referee).get("k") == b"v"


@pytest.mark.long
async def test_shared_state_has_to_come_from_a_listed_host_too(gossip_network):
    async with site(gossip_network, (1, 3), HOSTS[:1]) as members:
        far = [members[name] for name in ("b0", "b1", "b2")]
        # Too large for a packet, so only a stream can bring it.
        value = bytes(5000)
        with gossip_network.partition(HOSTS[:1], HOSTS[1:2]):
            await gossip_network.run_for(LEASE)
            blocks = block_connections(gossip_network, HOSTS[0])
            members["a0"].shared.set("k", value)
            await gossip_network.run_for(1)
        await gossip_network.run_for(4)
        assert not any(member.is_ready for member in far)
        for block in blocks:
            block.end()
        for member in far:
            await member.wait_ready()
            assert member.shared.get("k") == value


@pytest.mark.long
async def test_the_clock_ends_a_lease_even_if_its_timer_is_late(gossip_network, monkeypatch):
    """After a pause, a request or the end of a flush may be handled before any timer."""
    async with site(gossip_network, (1, 1), HOSTS[:1]) as members:
        far = members["b0"]
        tokens(far).set("first", b"v")
        await tokens(far).flush()
        with monkeypatch.context() as patch:
            patch.setattr(driver_of(far).features.readiness, "set", lambda hold, cause: None)
            gossip_network.pause(members["a0"])
            tokens(far).set("k", b"v")
            with pytest.raises(PeerUnreachableError, match="no quorum"):
                await tokens(far).flush(timeout=LEASE + 0.1)
            with pytest.raises(QuestionRefusedError) as caught:
                await far.ask_any("role=b0", "who", b"")
            assert caught.value.reason == "not ready"
        gossip_network.resume(members["a0"])


@pytest.mark.long
async def test_no_other_member_replaces_a_witness_that_cannot_send_its_keys(gossip_network):
    async with site(gossip_network, (1, 1, 1), HOSTS[:1]) as members:
        network = gossip_network
        blocks = block_connections(network, HOSTS[0])
        # The member on the third host stays without a lease, and can reach the second host.
        cuts = [network.cut(HOSTS[0], HOSTS[2]), network.cut(HOSTS[2], HOSTS[0])]
        with network.cut(HOSTS[0], HOSTS[1]):
            await network.run_for(LEASE)
            tokens(members["a0"]).set("k", b"v")  # the cluster's first key
            await network.run_for(0.2)
        for _ in range(25):
            await network.run_for(1)
            assert not members["b0"].is_ready
        for fault in (*blocks, *cuts):
            fault.end()
        await members["b0"].wait_ready()
        assert tokens(members["b0"]).get("k") == b"v"


@pytest.mark.long
@pytest.mark.sockets
def test_a_last_candidate_without_a_lease_refuses_the_blocking_ask_any():
    options = {"quorum": ["127.0.0.2"], "tags": {"role": "web"}, "start_timeout": 0.1}
    with start_member("a", "127.0.0.1:0", **options) as member:
        member.answers("who")(lambda question: b"a")
        assert member.ask("a", "who", b"") == b"a"
        with pytest.raises(QuestionRefusedError) as caught:
            member.ask_any("role=web", "who", b"")
    assert caught.value.reason == "not ready"


@pytest.mark.history(4, quick=0)
async def test_a_restarted_referee_that_knows_no_other_host_waits_for_the_data(gossip_network):
    async with site(gossip_network, (1, 1), HOSTS[:1], join=HOSTS[:1]) as members:
        tokens(members["b0"]).set("k", b"v")
        await tokens(members["b0"]).flush()
        await gossip_network.crash(members["a0"])
        await gossip_network.run_for(LEASE)
        referee = await gossip_network.restart("a0")
        await referee.wait_ready()
        assert tokens(referee).get("k") == b"v"
