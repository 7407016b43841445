"""Seeds given as host names: resolution, trying each address, and re-resolution."""

import socket
from functools import partial

import pytest
import trio
import trio.testing

from tests.runtime.world import address_of, names_of, seed_of
from tests.runtime.wrapping import WrappedTransport
from trio_gossip import (
    Address,
    JoinError,
    LocalProtocolError,
    PeerUnreachableError,
    Transport,
)
from trio_gossip._runtime.seed_names import FIRST_LOOK_UP, LOOK_UP_SECONDS
from trio_gossip.services._finding.silence import describe_silence


class FakeResolver(trio.abc.HostnameResolver):
    """A resolver with a table that tests can change. Numeric addresses never reach it."""

    def __init__(self, **hosts):
        self.hosts = hosts
        self.lookups = []
        self.before = trio.lowlevel.checkpoint

    async def getaddrinfo(self, host, port, family=0, *rest, **options):
        await self.before()
        name = host.decode()
        self.lookups.append(name)
        if name not in self.hosts:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        kind = socket.SOCK_STREAM
        return [(socket.AF_INET, kind, 6, "", (ip, port)) for ip in self.hosts[name]]

    async def getnameinfo(self, sockaddr, flags):
        raise AssertionError("unexpected reverse lookup")


class ByResolver(WrappedTransport):
    """A transport that uses the resolver, as sockets do. The in-memory one resolves nothing."""

    async def resolve(self, address):
        return await Transport.resolve(self, address)


async def start_a(world):
    """Start member ``a`` with a transport that uses the resolver."""
    return await world.start("a", transport=ByResolver(world.network.transport("10.0.0.1")))


def use_names(**hosts):
    """Resolve names with the table ``hosts`` for the rest of the test."""
    names = FakeResolver(**hosts)
    trio.socket.set_custom_hostname_resolver(names)
    return names


@pytest.mark.long
async def test_every_address_of_a_name_is_tried(world):
    use_names(gossip=["10.0.0.77", "10.0.0.3", "10.0.0.78"])
    await world.start("c")
    a = await start_a(world)
    [result] = await a.join(["gossip:7946"])
    assert result.seed == "gossip:7946"
    assert result.address == address_of("c")
    assert names_of(a) == ["a", "c"]


@pytest.mark.long
async def test_a_seed_name_joins_the_members_at_all_its_addresses(world):
    use_names(gossip=["10.0.0.2", "10.0.0.3"])
    await world.start("b")
    await world.start("c")
    a = await start_a(world)
    assert [result.joined for result in await a.join(["gossip"])] == [True]
    assert names_of(a) == ["a", "b", "c"]


class ThousandAddresses(WrappedTransport):
    """A transport that resolves a name to a thousand addresses.

    The first ``dead`` addresses that are dialled fail, and all the others lead to ``b``.
    """

    def __init__(self, inner, dead, fail):
        super().__init__(inner)
        self.dialled = []
        self.dead = dead
        self.fail = fail

    async def resolve(self, address):
        if address.host != "gossip":
            return [address]
        return [Address(f"10.1.{number >> 8}.{number & 255}", 7946) for number in range(1000)]

    async def open_stream(self, address, peer_name=None):
        if peer_name is None:
            self.dialled.append(address)
            if len(self.dialled) <= self.dead:
                await self.fail()
        return await self.inner.open_stream(address_of("b"), peer_name)


async def refuse():
    raise ConnectionRefusedError


@pytest.mark.long
@pytest.mark.parametrize(
    ("dead", "fail", "most"),
    [(0, refuse, 3), (2, refuse, 5), (3, trio.sleep_forever, 15), (999, refuse, 1000)],
)
async def test_a_join_connects_to_only_a_few_live_addresses_of_a_thousand(world, dead, fail, most):
    """A start must not request the whole table from every member of the cluster."""
    await world.start("b")
    transport = ThousandAddresses(world.network.transport("10.0.0.1"), dead, fail)
    a = await world.start("a", transport=transport)
    [result] = await a.join(["gossip"])
    assert result.joined
    assert dead < len(transport.dialled) <= most


@pytest.mark.long
async def test_members_connect_to_different_addresses_of_a_name(world):
    """Otherwise all would dial the same few, and two halves of a cluster might never meet."""
    await world.start("b")
    dialled = set()
    for name in "cdefghij":
        transport = ThousandAddresses(world.network.transport(f"10.0.2.{ord(name)}"), 0, refuse)
        await (await world.start(name, transport=transport)).join(["gossip"])
        dialled.update(transport.dialled)
    assert len(dialled) > 20


@pytest.mark.long
async def test_a_name_with_a_thousand_addresses_does_not_evict_other_seeds(world):
    transport = ThousandAddresses(world.network.transport("10.0.0.1"), 10**6, refuse)
    a = await world.start("a", transport=transport)
    with pytest.raises(JoinError):
        await a.join([seed_of("b"), "gossip"])
    await trio.sleep(8 * LOOK_UP_SECONDS)
    del transport.dialled[:]
    with trio.fail_after(600.0):
        while address_of("b") not in transport.dialled:
            await trio.sleep(1)


async def test_a_name_whose_addresses_all_fail_has_one_error(world):
    use_names(gossip=["10.0.0.77", "10.0.0.78"])
    a = await start_a(world)
    with pytest.raises(JoinError) as caught:
        await a.join(["gossip:1"])
    [error] = caught.value.exceptions
    assert str(error) in ("10.0.0.77:1: refused", "10.0.0.78:1: refused")


@pytest.mark.long
async def test_a_name_that_cannot_be_resolved_for_a_while_stays_remembered(world, caplog):
    names = use_names(gossip=["10.0.0.77"])
    a = await start_a(world)
    with pytest.raises(JoinError):
        await a.join(["gossip"])
    del names.hosts["gossip"]
    await trio.sleep(3600.0)
    assert len(names.lookups) == pytest.approx(3600.0 / LOOK_UP_SECONDS, abs=6)
    silence = describe_silence(["gossip (10.0.0.77)"])
    assert caplog.messages.count(silence) == 6, "its pauses must double, from a minute"
    logged = [text for text in caplog.messages if "gossip" in text and text != silence]
    assert len(logged) == 1, "the failure must be logged once, not every 15 seconds"
    assert logged[0].startswith("seed gossip: unknown host (")
    await world.start("b")
    names.hosts["gossip"] = ["10.0.0.2"]
    with trio.fail_after(LOOK_UP_SECONDS + 2.0):
        await a.wait_member("b")


@pytest.mark.long
async def test_addresses_added_to_dns_later_merge_two_clusters(world):
    """Each pod saw a different half of the DNS response when it started."""
    names = use_names(gossip=["10.0.0.2"])
    a = await start_a(world)
    b = await world.start("b")
    await a.join(["gossip"])
    c, d = await world.start("c"), await world.start("d")
    await c.join([seed_of("d")])
    assert len(a.members()) == len(d.members()) == 2
    names.hosts["gossip"] = ["10.0.0.2", "10.0.0.3", "10.0.0.4"]
    with trio.fail_after(30.0):
        await b.wait_member("d")


@pytest.mark.long
async def test_an_address_removed_from_dns_is_no_longer_a_seed(world):
    names = use_names(gossip=["10.0.0.77"])
    a = await start_a(world)
    with pytest.raises(JoinError):
        await a.join(["gossip"])
    names.hosts["gossip"] = ["10.0.0.78"]
    await trio.sleep(LOOK_UP_SECONDS)
    await world.start("b", transport=world.network.transport("10.0.0.77"))
    await trio.sleep(600.0)
    assert names_of(a) == ["a"]


@pytest.mark.long
@pytest.mark.parametrize("hosts", [{}, {"gossip": ["10.0.0.77"]}], ids=["unknown", "wrong address"])
async def test_a_failed_seed_name_is_joined_once_it_resolves_to_a_member(world, hosts):
    """A seed host that starts after us must be retried soon.

    So seeds are remembered even if they have never been resolved.
    """
    names = use_names(**hosts)
    a = await start_a(world)
    with pytest.raises(JoinError, match="none of 1 seeds"):
        await a.join(["gossip"])
    await world.start("b")
    names.hosts["gossip"] = ["10.0.0.2"]
    with trio.fail_after(FIRST_LOOK_UP + 2.0):
        await a.wait_member("b")


async def test_a_seed_that_was_down_is_joined_when_it_starts(world):
    a = await world.start("a")
    with pytest.raises(JoinError):
        await a.join([seed_of("b")])
    await world.start("b")
    with trio.fail_after(1.0):
        await a.wait_member("b")


@pytest.mark.parametrize("host", ["a..b", "x" * 64 + ".example", "-.-", "\u2488com", "xn--a"])
async def test_a_malformed_host_name_fails_the_join_without_a_unicode_error(world, host):
    """The UnicodeError from encoding the host name must not escape from ``join``."""
    use_names()
    a = await start_a(world)
    with pytest.raises((JoinError, LocalProtocolError)):
        await a.join([f"{host}:7946"])


async def test_a_name_without_addresses_raises_join_error(world):
    use_names(empty=[])
    a = await start_a(world)
    with pytest.raises(JoinError, match="none of 1 seeds"):
        await a.join(["empty:7946"])


@pytest.mark.long
async def test_a_join_can_be_cancelled_while_the_resolver_hangs(world):
    names = use_names(slow=["10.0.0.2"])
    names.before = trio.sleep_forever
    a = await start_a(world)
    with trio.move_on_after(1) as scope:
        await a.join(["slow:1"])
    assert scope.cancelled_caught


@pytest.mark.long
@pytest.mark.parametrize("patience", [2.0, 0.5])
async def test_a_name_that_was_not_resolved_in_time_stays_remembered(world, patience):
    """A slow name server must not make the member forget a seed.

    The lookup is still pending when another seed is joined or the caller times out. A forgotten
    seed could not heal a partition.
    """
    names = use_names(slow=["10.0.0.2"])
    names.before = partial(trio.sleep, 5.0)
    a = await start_a(world)
    await world.start("b")
    await world.start("c")
    with trio.move_on_after(patience):
        await a.join([seed_of("c"), "slow"])
    assert names_of(a) == ["a", "c"]
    with trio.fail_after(60.0):
        await a.wait_member("b")


@pytest.mark.long
async def test_failure_to_start_a_resolver_thread_does_not_stop_the_member(world):
    """A host that briefly hits its thread limit must not stop the member.

    Names are resolved repeatedly, and each lookup needs a new thread.
    """
    names = use_names()
    a = await start_a(world)
    with pytest.raises(JoinError):
        await a.join(["gossip"])

    async def without_thread():
        raise RuntimeError("can't start new thread")

    names.before = without_thread
    with pytest.raises(JoinError, match="none of 1 seeds"):
        await a.join(["gossip"])
    await trio.sleep(60)
    names.before = trio.lowlevel.checkpoint
    names.hosts["gossip"] = ["10.0.0.2"]
    await world.start("b")
    with trio.fail_after(100):
        await a.wait_member("b")


async def test_an_advertised_name_is_resolved_to_an_ip_address(world):
    """Peers cannot send datagrams to a name, so the live member would get no broadcasts."""
    use_names(node=["2001:db8::1", "10.0.0.1"])
    transport = ByResolver(world.network.transport("10.0.0.1"))
    a = await world.start("a", transport=transport, advertise=Address("node", 7946))
    assert a.local.address == address_of("a")


async def test_an_explicit_advertise_address_needs_no_address_from_the_transport(world):
    class WithoutAddress(WrappedTransport):
        @property
        def advertise_address(self):
            raise OSError("no address can be told")

    transport = WithoutAddress(world.network.transport("10.0.0.1"))
    a = await world.start("a", transport=transport, advertise=address_of("a"))
    assert a.local.address == address_of("a")


@pytest.mark.parametrize("hangs", [False, True])
async def test_an_unresolved_advertised_name_is_logged_and_resolved_later(world, hangs, caplog):
    names = use_names()
    if hangs:
        names.before = trio.sleep_forever
    transport = ByResolver(world.network.transport("10.0.0.1"))
    with trio.fail_after(3.0):
        a = await world.start("a", transport=transport, advertise=Address("node", 7000))
    assert "advertise node:7000: unknown host" in caplog.text
    assert a.local.address == address_of("a")
    names.before = trio.lowlevel.checkpoint
    names.hosts["node"] = ["192.0.2.9"]
    await trio.sleep(LOOK_UP_SECONDS + 1.0)
    assert a.local.address == Address("192.0.2.9", 7000)


async def test_ipv6_literals_are_accepted_as_seeds(world):
    a = await world.start("a")
    with pytest.raises(JoinError) as caught:
        await a.join(["[2001:db8::1]:7946", "2001:DB8::2"])
    assert [str(error) for error in caught.value.exceptions] == [
        "[2001:db8::1]:7946: refused",
        "[2001:db8::2]:7946: refused",
    ]


@pytest.mark.long
async def test_a_failed_join_reports_the_cause_for_each_seed(world):
    use_names()
    a = await start_a(world)
    await world.start("b")
    world.network.partition("10.0.0.1", "10.0.0.2")
    start = trio.current_time()
    with pytest.raises(JoinError, match="none of 3 seeds") as caught:
        await a.join(["10.0.0.77:1", "nowhere.example:1", seed_of("b")])
    # Seeds are tried concurrently, so the join takes as long as the slowest seed.
    assert trio.current_time() - start == pytest.approx(10.0, abs=0.01)
    refused, unknown, timed_out = caught.value.exceptions
    assert str(refused) == "10.0.0.77:1: refused"
    assert str(unknown).startswith("nowhere.example:1: unknown host")
    assert str(timed_out) == "10.0.0.2:7946: timed out"
    assert all(isinstance(error, PeerUnreachableError) for error in caught.value.exceptions)
    assert [result.error for result in caught.value.results] == list(caught.value.exceptions)
    assert a.statistics().streams == 0
    rest, _ = caught.value.split(lambda error: error in (refused, timed_out))
    assert isinstance(rest, JoinError)  # `except*` splits the group in the same way
    assert rest.exceptions == (refused, timed_out)
    assert rest.results == caught.value.results
