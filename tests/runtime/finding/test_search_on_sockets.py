"""Members on real sockets find their cluster, and only their cluster.

Loopback addresses stand for hosts, and a free range of ports for the usual one.
"""

import logging
import random
import socket
from contextlib import AsyncExitStack, asynccontextmanager

import dns.message
import dns.resolver
import dns.rrset
import pytest
import trio

from tests.cli.certificate_files import write_member
from tests.drivers import driver_of
from tests.tiers import last_in_ci
from trio_gossip import JoinError, open_member
from trio_gossip._model import seeds
from trio_gossip._runtime.finding.signposts import Signpost
from trio_gossip.services._finding import finding
from trio_gossip_transports import Key, Keyring

pytestmark = [pytest.mark.sockets, pytest.mark.long]

KEY, WRONG_KEY = Key(bytes(32)), Key(b"x" * 32)


@pytest.fixture(autouse=True)
def hosts(monkeypatch):
    """Return three addresses that no other test uses."""
    monkeypatch.setattr(seeds, "NEXT_PORTS", range(9001, 9041))
    monkeypatch.setattr(seeds, "PORT_DEFAULT", 9000)
    monkeypatch.setattr(finding, "ROUND_SECONDS", 0.1)
    subnet = (
        f"127.{random.SystemRandom().randrange(100, 250)}.{random.SystemRandom().randrange(250)}"
    )
    return [f"{subnet}.{n}" for n in (1, 2, 3)]


@pytest.fixture
async def start(nursery):
    """Provide a function that starts a member. ``member.stop()`` ends it without a leave."""

    async def run(name, host, options, task_status):
        ended = trio.Event()
        with trio.CancelScope() as scope:
            async with open_member(name, host, leave_linger=0.0, **options) as member:

                async def stop():
                    scope.cancel()
                    await ended.wait()

                member.stop = stop
                task_status.started(member)
                await trio.sleep_forever()
        ended.set()

    async def start(name, host, key=None, **options):
        options = {"cluster": "shop", "keyring": key and Keyring([key])} | options
        return await nursery.start(run, name, host, options)

    return start


def names(member):
    return sorted(each.name for each in member.members())


def warnings(caplog):
    """Return the warnings, except the one about a start that a busy machine has slowed down."""
    found = [each.message for each in caplog.records if each.levelno >= logging.WARNING]
    return [text for text in found if "has responded yet" not in text]


async def until(condition):
    with trio.fail_after(30):
        while not condition():
            await trio.sleep(0.01)  # neither a refusal nor a counter has an event


@pytest.mark.parametrize("key", last_in_ci([None, KEY]))
async def test_a_seed_means_a_member_on_any_port_behind_another_cluster(
    start, hosts, key, caplog, monkeypatch
):
    monkeypatch.setattr(seeds, "NEAR_PORTS", 3)
    for number in range(seeds.NEAR_PORTS + 3):
        await start(f"bank-{number}", hosts[0], key and WRONG_KEY, cluster="bank")
    first = await start("first", hosts[0], key)
    assert first.is_ready
    second = await start("second", hosts[1], key, join=[hosts[0]])
    neighbour = await start("neighbour", hosts[0], key)
    assert "first" in names(second)
    await neighbour.wait_member("second")
    assert names(neighbour) == ["first", "neighbour", "second"]
    assert warnings(caplog) == []


async def test_a_signpost_leads_to_a_member_on_a_port_that_no_search_tries(start, hosts):
    first = await start("first", f"{hosts[0]}:9002")
    await start("second", f"{hosts[0]}:9007", join=[f"{hosts[0]}:9002"])
    last = await start("last", f"{hosts[0]}:9030", join=[f"{hosts[0]}:9002"])
    await first.leave()
    await until(lambda: last._joiner.finder._signpost._held)
    assert names(await start("new", hosts[1], join=[hosts[0]])) == ["last", "new", "second"]


async def test_a_seed_that_starts_later_on_another_port_is_found(start, hosts):
    await start("bank", hosts[0], cluster="bank")
    early = await start("early", hosts[1], join=[hosts[0]])
    assert early.is_ready
    await start("late", hosts[0])
    with trio.fail_after(30):
        await early.wait_member("late")


@pytest.mark.parametrize("packets", [False, True])
async def test_members_with_certificates_find_each_other(start, hosts, tmp_path, packets, caplog):
    def tls(name):
        files = write_member(tmp_path, name)
        paths = {"tls_cert": files.certificate, "tls_key": files.key, "tls_ca": files.ca}
        return paths | {"tls_packets": packets}

    bank = await start("bank", hosts[0], cluster="bank", **tls("bank"))
    stream = await driver_of(bank).transport.locator.connect(bank.local.address)
    await stream.aclose()  # as if it had responded late
    await until(lambda: driver_of(bank).transport.statistics().accept_faults)
    await start("a", hosts[0], **tls("a"))
    assert names(await start("b", hosts[1], join=[hosts[0]], **tls("b"))) == ["a", "b"]
    assert [text for text in warnings(caplog) if "expire" not in text] == []


@pytest.mark.parametrize("rounds", [(0, 1), (1, 0), (1, 2), (2, 1), (2, 3), (3, 2)])
async def test_members_find_each_other_while_keys_and_a_label_are_introduced(start, hosts, rounds):
    def options(step):
        plain = {"accept_plain": step < 3, "send_plain": step < 2}
        return {"key": KEY, "label": "live", **plain} if step else {"plain": True}

    await start("a", hosts[0], **options(rounds[0]))
    b = await start("b", hosts[1], join=[hosts[0]], **options(rounds[1]))
    await until(lambda: names(b) == ["a", "b"])


async def test_several_workers_advertise_one_host_with_their_own_ports(start, hosts):
    a = await start("a", hosts[0], advertise=hosts[0])
    b = await start("b", hosts[0], advertise=hosts[0])
    assert (a.local.address.port, b.local.address.port, names(b)) == (9000, 9001, ["a", "b"])


@pytest.mark.parametrize(("join", "is_logged"), [(1, True), (0, False), (None, False)])
async def test_a_script_that_reaches_nobody_says_so(hosts, caplog, join, is_logged):
    async with open_member(
        "script", hosts[0], cluster="shop", join=[] if join is None else [hosts[join]]
    ) as script:
        script.publish("news", b"hello")
    assert ("its messages were not delivered" in caplog.text) is is_logged


async def test_a_seed_that_can_never_be_valid_is_reported_and_does_not_stop_others(
    start, hosts, caplog
):
    await start("a", hosts[0])
    assert names(await start("b", hosts[1], join=["${SEEDS}", f"dns+{hosts[0]}"])) == ["a", "b"]
    assert warnings(caplog) == [
        "seed ${SEEDS}: not a valid host name, because of '$'; it is not retried"
    ]
    with pytest.raises(JoinError, match="not a valid host name"):
        async with open_member("c", hosts[2], cluster="shop", join=["${SEEDS}"]):
            pass


@asynccontextmanager
async def name_server(monkeypatch, record):
    """Serve one SRV record on loopback, and make it the only name server."""

    async def serve():
        while True:
            data, source = await udp.recvfrom(512)
            query = dns.message.from_wire(data)
            response = dns.message.make_response(query)
            response.answer.append(
                dns.rrset.from_text(query.question[0].name, 5, "IN", "SRV", record)
            )
            await udp.sendto(response.to_wire(), source)

    def configure(resolver, _):
        resolver.nameservers, resolver.port = ["127.0.0.1"], udp.getsockname()[1]

    async with AsyncExitStack() as stack:
        udp = stack.enter_context(trio.socket.socket(type=socket.SOCK_DGRAM))
        await udp.bind(("127.0.0.1", 0))
        monkeypatch.setattr(dns.resolver.Resolver, "read_resolv_conf", configure)
        nursery = await stack.enter_async_context(trio.open_nursery())
        nursery.start_soon(serve)
        yield
        nursery.cancel_scope.cancel()


async def test_srv_records_give_the_hosts_and_ports_of_a_seed(start, hosts, monkeypatch):
    a = await start("a", "127.0.0.1:0", KEY)
    async with name_server(monkeypatch, f"0 0 {a.local.address.port} localhost."):
        b = await start("b", "127.0.0.1:0", KEY, join=["dnssrv+_gossip._tcp.shop.invalid."])
    assert names(b) == ["a", "b"]


async def test_an_srv_record_without_a_target_leads_nowhere(start, monkeypatch, caplog):
    async with name_server(monkeypatch, "0 0 0 ."):
        await start("b", "127.0.0.1:0", KEY, join=["dnssrv+_gossip._tcp.localhost."])
    assert "the service is not available" in caplog.text


async def test_a_signpost_may_be_released_before_it_has_served(hosts):
    async with open_member(bind=hosts[0], cluster="shop") as member:
        transport = driver_of(member).transport
        signpost = Signpost(transport, transport.locator)
        async with trio.open_nursery() as nursery:
            signpost.hold(range(18300, 18310), nursery)
            assert nursery.child_tasks
            signpost.release()
