"""Only another host ends a join, and a member that has found none says so."""

import socket

import pytest
import trio

from tests.runtime.finding.site import HOSTS, WRONG_KEY, is_whole, until
from trio_gossip import Address, JoinError
from trio_gossip._model.locator import ServiceRecord
from trio_gossip._runtime.lookups import is_temporary, resolve_service
from trio_gossip.metrics import ClusterCollector
from trio_gossip.testing.kit.sockets import HostWire

ONE, TWO, THREE = HOSTS


async def start_with_flag(site, host=ONE, **options):
    (worker,) = await site.start(host, **options)
    worker.member.shared.set("flag", b"1")
    return worker


@pytest.mark.long
@pytest.mark.parametrize("port", ["", ":7946"])
async def test_hosts_behind_a_firewall_report_each_other_until_it_opens(site, port):
    join = [ONE + port, TWO + port]
    with site.network.firewall():
        one, two = site.launch(ONE, 2, join=join), site.launch(TWO, 2, join=join)
        await trio.sleep(16)
        for workers, own, other in ((one, ONE, TWO), (two, TWO, ONE)):
            assert is_whole(workers)
            kind, text = workers[1].member.trouble()
            assert kind == "alone"
            assert other in text
            assert own not in text
            assert text in site.warnings[workers[1].name]
        assert workers[0].member.statistics().silent_seeds == 1
        metrics = {each.name: each for each in ClusterCollector(workers[0].member).collect()}
        assert metrics["trio_gossip_silent_seeds"].samples[0].value == 1
    assert await until(lambda: is_whole(one + two), 15)
    assert [each.trouble for each in one + two] == [None] * 4
    assert workers[0].member.statistics().silent_seeds == 0


@pytest.mark.long
async def test_the_first_host_is_ready_at_once_and_a_prompt_second_one_causes_no_report(site):
    workers = await site.start(ONE, 2, join=HOSTS)
    assert is_whole(workers)
    await trio.sleep(3)
    workers += await site.start(TWO, join=HOSTS)
    await trio.sleep(20)
    assert (is_whole(workers), site.warnings) == (True, {})


@pytest.mark.long
@pytest.mark.parametrize(("end", "trouble"), [("stop", None), ("crash", None), ("cut", "alone")])
async def test_a_seed_that_has_responded_is_reported_only_if_it_falls_silent(site, end, trouble):
    one, two = await site.start(ONE, 2, join=[ONE, TWO]), await site.start(TWO, join=[ONE, TWO])
    await trio.sleep(2)
    site.network.isolate(TWO) if end == "cut" else await site.stop(two, is_crash=end == "crash")
    await trio.sleep(30)
    assert one[0].trouble == trouble


@pytest.mark.long
@pytest.mark.parametrize("is_crash", [False, True])
async def test_a_seed_on_the_own_host_that_has_ended_is_reported_only_if_it_returns_and_hangs(
    site, is_crash
):
    seed = await site.start(ONE, bind="127.0.0.1:7946")
    (worker,) = await site.start(ONE, bind="127.0.0.1:7947", join=["127.0.0.1:7946"])
    await trio.sleep(2)
    await site.stop(seed, is_crash=is_crash)
    await trio.sleep(30)
    assert worker.trouble is None
    assert not any("firewall" in text for text in site.warnings[worker.name])

    (returned,) = await site.start(ONE, bind="127.0.0.1:7946")
    assert await until(lambda: is_whole(site.workers))
    site.network.pause(returned.name)
    assert await until(lambda: worker.member.statistics().silent_seeds == 1, 300)


@pytest.mark.long
async def test_a_report_names_the_addresses_of_a_name_and_a_name_without_any(site):
    site.network.set_name("web", *HOSTS)
    site.network.set_name("gone")
    (worker,) = await site.start(ONE, join=["web", "gone"])
    await trio.sleep(6)
    text = worker.member.trouble()[1]
    assert all(each in text for each in (TWO, THREE, "gone (it does not resolve)"))
    assert ONE not in text


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"key": WRONG_KEY}], ids=["right key", "wrong key"])
async def test_the_workers_of_a_pod_whose_network_opens_late_wait_for_it(site, options):
    await start_with_flag(site)
    site.network.set_name("web", ONE, TWO)
    site.network.firewall(source=TWO).end_after(6)
    pod = site.launch(TWO, 2, join=["web"], **options)
    await trio.sleep(12)
    assert [each.keys_when_ready for each in pod] == [None if options else {"flag"}] * 2


@pytest.mark.long
@pytest.mark.parametrize("reachable", [False, True])
async def test_workers_advertise_an_address_that_the_other_host_reaches(site, reachable):
    for number, host in enumerate(HOSTS):
        site.network.second_interface(host, f"203.0.113.{number}", reachable=reachable)
    site.network.set_name("web", ONE, delay=0.05)
    workers = await site.start(ONE, 2, join=["web"])
    await trio.sleep(6)
    workers += await site.start(TWO, 2, join=["web"]) + await site.start(TWO, join=["web"])
    await trio.sleep(6)
    assert (is_whole(workers), site.warnings) == (True, {})
    # The first host has no seed elsewhere to go by, so it may keep any address that works.
    for each in workers[2 * reachable :]:
        assert each.member.local.address.host == each.host


@pytest.mark.long
@pytest.mark.parametrize("port", ["", ":7946"])
async def test_a_virtual_address_that_leads_home_is_tried_until_it_leads_elsewhere(site, port):
    workers = await site.start(ONE)
    site.network.virtual_address("service", TWO)
    workers += await site.start(TWO, 2, join=["service" + port])
    await trio.sleep(10)
    assert [each.trouble for each in workers] == [None] * 3
    site.network.virtual_address("service", ONE, TWO)
    assert await until(lambda: is_whole(workers))


@pytest.mark.long
@pytest.mark.parametrize("port", ["", ":7946"])
async def test_readiness_waits_while_the_name_server_is_down(site, port):
    await start_with_flag(site)
    site.network.unresolvable(ONE, temporary=True).end_after(20)
    (worker,) = await site.start(TWO, join=[ONE + port], start_timeout=0)
    await trio.sleep(10)
    assert (worker.member.is_ready, worker.trouble) == (False, "alone")
    assert await until(lambda: worker.ready_after, 12)
    assert worker.keys_when_ready == {"flag"}


@pytest.mark.long
@pytest.mark.parametrize(("temporary", "seconds"), [(True, 30), (False, 0)])
async def test_readiness_waits_for_a_name_no_longer_than_jobs_do(site, temporary, seconds):
    site.network.unresolvable(ONE, temporary=temporary)
    (worker,) = await site.start(TWO, join=[ONE, TWO])
    assert await until(lambda: worker.ready_after)
    assert worker.ready_after == pytest.approx(seconds, abs=0.1)


@pytest.mark.long
async def test_another_seed_makes_up_for_a_name_server_that_is_down(site):
    await site.start(ONE)
    site.network.unresolvable("web", temporary=True)
    (worker,) = await site.start(TWO, join=["web", ONE])
    assert worker.member.is_ready


@pytest.mark.long
async def test_any_exception_of_a_lookup_is_a_failed_attempt(site, monkeypatch):
    async def resolve(self, address):
        await trio.lowlevel.checkpoint()
        raise ValueError("an odd line")

    workers = await site.start(ONE)
    with monkeypatch.context() as broken:
        broken.setattr(HostWire, "resolve", resolve)
        workers += await site.start(TWO, join=[ONE])
        await trio.sleep(40)
    assert "an odd line" in site.warnings[workers[1].name][0]
    assert await until(lambda: is_whole(workers))


@pytest.mark.long
@pytest.mark.parametrize("port", ["", ":7946"])
async def test_a_seed_that_is_leaving_does_not_stop_a_start(site, port):
    (seed,) = await site.start(ONE)
    await seed.member.leave()
    (worker,) = await site.start(TWO, join=[ONE + port])
    assert worker.error is None
    with pytest.raises(JoinError) as caught:
        await worker.member.join([ONE + port])
    assert caught.value.exceptions[0].reason == "leaving"


# -- SRV records ------------------------------------------------------------------------

SERVICE = Address("_gossip._tcp.shop", 7946)


async def look_up(network, records, seed="a"):
    async def get_records(_):
        await trio.lowlevel.checkpoint()
        if isinstance(records, Exception):
            raise records
        return [ServiceRecord(*each[:2], Address(each[2], 7000)) for each in records]

    async with network._wire("asker", 7946) as transport:
        return [each.host for each in await resolve_service(transport, SERVICE, get_records, seed)]


@pytest.mark.long
async def test_srv_records_are_ordered_by_priority_and_then_by_weight(gossip_network):
    records = [(1, 100, "backup"), (0, 10, "light"), (0, 90, "heavy")]
    orders = [await look_up(gossip_network, records, str(seed)) for seed in range(200)]
    assert {order[-1] for order in orders} == {"backup"}
    assert 160 < sum(order[0] == "heavy" for order in orders) < 195


async def test_the_domain_stands_in_only_if_there_are_no_records(gossip_network):
    assert await look_up(gossip_network, []) == ["shop"]
    gossip_network.unresolvable("host", temporary=True)
    failures = [[(0, 0, "")], OSError(socket.EAI_AGAIN, ""), ValueError(), [(0, 0, "host")]]
    for records, temporary in zip(failures, (False, True, True, True), strict=True):
        with pytest.raises(OSError) as caught:
            await look_up(gossip_network, records)
        assert is_temporary(caught.value) is temporary


@pytest.mark.long
async def test_a_service_that_later_leads_to_the_only_pod_is_not_silent(site):
    site.network.add_host("10.96.0.1")
    (worker,) = await site.start(ONE, join=["10.96.0.1"])
    site.network.virtual_address("10.96.0.1", ONE)
    await trio.sleep(30)
    assert worker.member.trouble() is None


@pytest.mark.long
async def test_a_seed_with_the_first_port_of_this_host_is_not_silent_after_a_reload(site):
    old = await site.start(ONE, join=[f"{ONE}:7946"])
    (new,) = await site.start(ONE, join=[f"{ONE}:7946"])
    await site.stop(old)
    await trio.sleep(10)
    assert new.member.trouble() is None


@pytest.mark.long
async def test_a_host_that_leaves_does_not_excuse_a_seed_that_has_never_responded(site):
    (one,), two = await site.start(ONE, join=HOSTS), await site.start(TWO, join=HOSTS)
    await site.stop(two)
    await trio.sleep(10)
    kind, text = one.member.trouble()
    assert kind == "alone"
    assert THREE in text
    assert TWO not in text


@pytest.mark.long
async def test_an_isolated_member_finds_new_workers_on_the_hosts_of_its_dead_peers(site):
    seeds = list(HOSTS[:2])
    old = [worker for host in seeds for worker in await site.start(host, join=seeds)]
    (survivor,) = await site.start(HOSTS[2], join=seeds)
    assert await until(lambda: is_whole([survivor, *old]))

    # Another application takes the ports unseen, so the dead peers look merely stalled.
    with site.network.isolate(HOSTS[2]):
        await site.stop(old, is_crash=True)
        for host in seeds:
            site.launch(host, cluster="blog", key=WRONG_KEY, join=seeds)
        await trio.sleep(0.05)  # the length of the cut

    new = await site.start(seeds[0], 2, join=seeds)
    assert await until(lambda: all(worker.name in survivor.view for worker in new))
    assert await until(lambda: is_whole([survivor, *new]), 120)
