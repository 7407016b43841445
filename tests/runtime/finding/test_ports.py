"""A search finds a member on any port, and sends few packets to a host that has none."""

import pytest
import trio

from tests.runtime.finding.site import HOSTS, until
from trio_gossip._model.seeds import NEAR_PORTS, member_ports

ONE, TWO, _ = HOSTS
PORTS = member_ports()
SYN_TIMES = (0, 1, 2, 3, 4, 5, 7, 11)
"""The seconds after which Linux sends the packets of a connection attempt that is ignored."""


def packets(site, worker, host, *, ignored_for=0.0):
    """Return the number of packets that a worker has sent to a host."""
    sent = [r for r in site.network.trace if r[2] == worker.name and r[3].split(":")[0] == host]
    repeated = sum(0 < seconds < ignored_for for seconds in SYN_TIMES)
    return sum(record[1] in ("send", "dial") for record in sent) + repeated


@pytest.mark.long
@pytest.mark.parametrize("closed_for", [0, 3, 9.9, 20, 30])
async def test_a_host_without_a_member_gets_few_packets(site, closed_for):
    site.network.firewall(target=ONE).end_after(closed_for)
    (worker,) = site.launch(TWO, join=[ONE])
    await trio.sleep(30)
    assert 10 < packets(site, worker, ONE, ignored_for=min(closed_for, 10)) <= 25


@pytest.mark.long
async def test_a_host_with_a_few_workers_of_another_application_gets_few_more(site):
    await site.start(ONE, 2, cluster="bank")
    (worker,) = site.launch(TWO, join=[ONE])
    await trio.sleep(30)
    assert packets(site, worker, ONE) <= 30


@pytest.mark.long
async def test_later_rounds_probe_every_port_but_never_many_at_once(site):
    (worker,) = await site.start(TWO, join=[ONE])
    await trio.sleep(150)
    sent = [r for r in site.network.trace if r[1] in ("send", "dial") and r[2] == worker.name]
    assert {int(r[3].partition(":")[2] or 7946) for r in sent} == set(PORTS)
    assert max(sum(r[0] <= other[0] < r[0] + 2 for other in sent) for r in sent[::10]) < 50


def occupy(site, host, ports):
    site.network._share(host)
    return [site.network.transport(host, port) for port in ports]


async def start_at(site, number, start):
    """Start a member on the port with this number, with no process on any lower port."""
    others = occupy(site, ONE, PORTS[:number])
    worker = await start()
    for each in others:
        await each.aclose()
    return worker


@pytest.mark.long
@pytest.mark.parametrize("number", [5, 127, 300])
@pytest.mark.parametrize("blocked", [None, "datagrams"])
async def test_a_lone_member_on_any_port_is_found_by_the_first_join(site, number, blocked):
    (old,) = await site.start(ONE, bind=f"0.0.0.0:{PORTS[number]}")
    if blocked:
        site.network.firewall(streams=True)
    (new,) = await site.start(TWO, join=[ONE])
    assert old.name in new.view


@pytest.mark.long
@pytest.mark.parametrize("is_crash", [False, True])
async def test_a_neighbour_takes_over_the_signposts(site, is_crash):
    first = await site.start(ONE, 3)
    (last,) = await site.start(ONE, bind=f"0.0.0.0:{PORTS[11]}", join=[ONE])
    await trio.sleep(2)
    await site.stop(first, is_crash=is_crash)
    assert await until(lambda: last.view == {last.name})
    (new,) = await site.start(TWO, join=[ONE])
    assert last.name in new.view


@pytest.mark.long
@pytest.mark.parametrize(("number", "seconds"), [(4, 0), (16, 0), (11, 45)])
async def test_a_member_without_a_signpost_is_found_on_a_rung_or_by_the_sweep(
    site, number, seconds
):
    old = await start_at(site, number, lambda: site.start_without_beacons(ONE))
    (new,) = await site.start(TWO, join=[ONE])
    assert await until(lambda: old.name in new.view, seconds)


@pytest.mark.long
@pytest.mark.parametrize("host", [ONE, TWO])
async def test_a_paused_process_delays_only_its_own_application(site, host):
    (shop,) = await site.start(ONE)
    shop.member.shared.set("flag", b"1")
    site.network.pause(shop.name).end_after(6)
    (blog,), (second,) = (
        site.launch(host, cluster="blog", join=[ONE]),
        site.launch(host, join=[ONE]),
    )
    assert await until(lambda: blog.ready_after, 2)
    assert await until(lambda: second.ready_after, 10)
    assert second.keys_when_ready == {"flag"}


async def test_a_worker_without_seeds_waits_for_its_paused_neighbour(site):
    (first,) = await site.start(ONE, join=[])
    first.member.shared.set("flag", b"1")
    site.network.pause(first.name).end_after(6)
    (second,) = await site.start(ONE, join=[])
    assert await until(lambda: second.ready_after)
    assert second.keys_when_ready == {"flag"}


@pytest.mark.long
@pytest.mark.parametrize("count", [8, NEAR_PORTS + 3])
async def test_the_survivor_of_many_crashes_is_found_a_second_later(site, count):
    workers = await site.start(ONE, count, join=[])
    await trio.sleep(10)
    *others, last = sorted(workers, key=lambda each: each.member.local.address.port)
    await site.stop(others, is_crash=True)
    await trio.sleep(1.1)
    (new,) = await site.start(TWO, join=[ONE])
    assert last.name in new.view
