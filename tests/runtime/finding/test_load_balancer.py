"""Pods whose only seed is one virtual address, like that of a Kubernetes Service."""

import pytest
import trio

from tests.runtime.finding.boots import QUIET_AFTER, SERVICE, Service, boot_together
from tests.runtime.finding.site import KEY, WRONG_KEY, is_whole, open_site, until
from tests.runtime.jobs.ledger import let_clocks_drift
from tests.runtime.jobs.verdicts import Verdict
from trio_gossip.services._finding.finding import FURTHER_SEARCHES
from trio_gossip.testing import GossipNetwork
from trio_gossip.testing.kit.wire import Wire


@pytest.fixture
def quiet_after(monkeypatch):
    """Give the members a quarter of their further searches, and return how long these last."""
    budget = "trio_gossip.services._finding.finding.FURTHER_SEARCHES"
    monkeypatch.setattr(budget, FURTHER_SEARCHES // 4)
    return QUIET_AFTER / 4


@pytest.mark.parametrize("choice", ["random", "round-robin"])
@pytest.mark.history(16, quick=0)
async def test_pods_that_boot_together_form_one_cluster_with_one_runner(gossip_network, choice):
    let_clocks_drift(gossip_network)
    Verdict(await boot_together(gossip_network, choice)).check()


@pytest.mark.long
@pytest.mark.parametrize(("choice", "pinned_seed"), [("random", 1), ("round-robin", 33)])
def test_groups_that_have_met_apart_behind_a_service_merge(choice, pinned_seed):
    network = GossipNetwork(pinned_seed)
    Verdict(network.run(boot_together, network, choice)).check()


@pytest.mark.long
@pytest.mark.parametrize("green_key", [KEY, WRONG_KEY], ids=["same key", "other key"])
async def test_a_switched_service_does_not_merge_two_running_clusters(site, quiet_after, green_key):
    green_hosts = ["10.9.2.1", "10.9.2.2"]
    blue = await Service(site).start_pods(["10.9.1.1", "10.9.1.2"])
    green = await Service(site, "10.96.0.3").start_pods(green_hosts, key=green_key)
    await trio.sleep(quiet_after)
    site.warnings.clear()

    site.network.virtual_address(SERVICE, *green_hosts)
    await trio.sleep(30)
    assert is_whole(blue)
    assert is_whole(green)
    assert site.warnings == {}


async def switch_away_from_unequal_hosts(network):
    async with open_site(network) as site:
        service = Service(site)
        blue = await service.start_pods(["10.9.1.1", "10.9.1.2"])
        blue += await service.start_pods(["10.9.1.3"], number=3)
        green = await Service(site, "10.96.0.3").start_pods(["10.9.2.1"])
        await trio.sleep(QUIET_AFTER)

        network.virtual_address(SERVICE, "10.9.2.1")
        await trio.sleep(30)
        assert is_whole(blue)
        assert is_whole(green)


@pytest.mark.long
def test_a_port_that_only_one_host_uses_does_not_keep_the_further_searches_going():
    # The seed is pinned, because with some others a join itself leaves such a port to follow up on.
    network = GossipNetwork(0)
    network.run(switch_away_from_unequal_hosts, network)


async def start_behind_second_addresses(site, hosts):
    """Start a first member without seeds, and others whose seeds lead to all hosts by NAT."""
    public = [f"192.0.2.{number + 1}" for number in range(len(hosts))]
    for host, address in zip(hosts, public, strict=True):
        site.network.add_host(host)
        site.network.virtual_address(address, host)
    await site.start(hosts[0])
    for host, address in zip(hosts[1:], public[1:], strict=True):
        await site.start(host, join=[other for other in public if other != address])


@pytest.mark.long
async def test_seeds_at_second_addresses_fall_quiet_until_their_member_ends(site):
    hosts = [f"10.9.1.{number}" for number in (1, 2, 3)]
    await start_behind_second_addresses(site, hosts)
    await trio.sleep(QUIET_AFTER)
    queries = [site.queries(each) for each in site.workers]
    assert max(queries) > FURTHER_SEARCHES / 2  # some searches only knock
    await trio.sleep(30)
    assert [site.queries(each) for each in site.workers] == queries

    await site.stop(site.workers[:1])
    await site.start(hosts[0])
    assert await until(lambda: is_whole(site.workers), 10)
    assert site.warnings == {}


@pytest.mark.long
async def test_seeds_that_are_the_addresses_of_members_get_no_further_search(site):
    hosts = [f"10.9.0.{number}" for number in (1, 2, 3)]
    for host in hosts:
        await site.start(host, join=[other for other in hosts if other != host])
    await trio.sleep(1)
    queries = [site.queries(each) for each in site.workers]
    await trio.sleep(40)
    assert [site.queries(each) for each in site.workers] == queries


@pytest.mark.long
@pytest.mark.parametrize(("green_name", "is_merged"), [("shop", True), ("shop-green", False)])
async def test_only_different_names_keep_blue_and_green_apart_for_good(
    site, quiet_after, green_name, is_merged
):
    blue = await Service(site).start_pods(["10.9.1.1", "10.9.1.2", "10.9.1.3"])
    green = await Service(site, "10.96.0.3").start_pods(["10.9.2.1"], cluster=green_name)
    await trio.sleep(quiet_after)

    site.network.virtual_address(SERVICE, "10.9.2.1")
    await site.stop(blue[:2])
    assert await until(lambda: green[0].name in blue[2].view, 30) == is_merged


@pytest.mark.long
async def test_a_seed_with_its_port_works_behind_a_service_that_passes_only_tcp(site, monkeypatch):
    send_packet = Wire.send_packet

    def drop_at_service(wire, data, address, *arguments):
        if address.host != SERVICE:
            send_packet(wire, data, address, *arguments)

    monkeypatch.setattr(Wire, "send_packet", drop_at_service)
    service = Service(site)
    for host in ("10.9.1.1", "10.9.1.2", "10.9.1.3"):
        site.network.add_host(host)
        await site.start(host, number=2, join=[f"{SERVICE}:7946"])
        service.list_pod(host)
    assert await until(lambda: is_whole(site.workers), 10)
