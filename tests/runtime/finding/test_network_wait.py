"""Hosts that boot before their network, in the kit."""

import pytest
import trio

from trio_gossip import open_member
from trio_gossip._model.seeds import LAN

pytestmark = pytest.mark.long

HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
PATIENCE = 8


class Shop:
    """Hosts whose members offer one job. ``starts`` has the host and the time of each start."""

    def __init__(self, network, nursery):
        self._network = network
        self._nursery = nursery
        self.starts = []
        self.members = {}
        self.running = 0
        self.most_running = 0
        for host in HOSTS:
            network.add_host(host)
        network.set_name("shop.example", *HOSTS)

    def boot(self, host, join, *, is_once=False, majority_of=None, **settings):
        options = {} if majority_of is None else {"majority_of": majority_of}

        async def work():
            self.starts.append((host, trio.current_time()))
            self.running += 1
            self.most_running = max(self.most_running, self.running)
            try:
                await trio.sleep(1 if is_once else 1e6)
            finally:
                self.running -= 1

        async def program(_name):
            async with open_member(
                cluster="shop", join=join, store="gossip.db", job_patience=PATIENCE, **settings
            ) as member:
                self.members[host] = member
                offer = member.run_once if is_once else member.run_while_owner
                await offer("upload", work, **options)
                await trio.sleep_forever()

        async def run():
            async with self._network.programs(program, f"app-{host}", host=host):
                await trio.sleep_forever()

        self._nursery.start_soon(run)


@pytest.fixture
async def shop(gossip_network, nursery):
    return Shop(gossip_network, nursery)


@pytest.mark.parametrize(
    ("join", "is_once"), [(HOSTS, False), (LAN, False), ("shop.example:7946", True)]
)
async def test_hosts_whose_ports_come_up_late_and_apart_run_a_job_once(
    gossip_network, shop, join, is_once
):
    for host, seconds in zip(HOSTS, (35, 40, 60), strict=True):
        gossip_network.unplug(host).end_after(seconds)
        shop.boot(host, join, is_once=is_once)
    await trio.sleep(40)
    assert not shop.starts
    await trio.sleep(19)
    assert len(shop.starts) == 1
    await trio.sleep(17)
    assert shop.most_running == 1
    assert len(shop.starts) == 1 or not is_once
    assert not any(member.trouble() for member in shop.members.values())


async def test_the_wait_is_reported_and_has_a_limit(gossip_network, shop, caplog):
    gossip_network.unplug(HOSTS[0])
    shop.boot(HOSTS[0], HOSTS)
    await trio.sleep(10 * PATIENCE - 1)
    member = shop.members[HOSTS[0]]
    [status] = member.jobs()
    assert "could ask none of its seeds" in status.wait_reason
    assert status.wait_until == pytest.approx(gossip_network.time() + 1, abs=0.5)
    assert member.trouble()[0] == "waiting for hosts"
    assert caplog.text.count("does not run 'upload', because other hosts") == 1
    assert not shop.starts
    await trio.sleep(2)
    assert shop.starts
    assert member.jobs()[0].wait_reason is None
    assert "jobs start although no other host was found" in caplog.text


async def test_a_sole_host_starts_once_its_link_has_stopped_flapping(gossip_network, shop, caplog):
    shop.boot(HOSTS[0], "retired:7946")
    for _ in range(3):
        with gossip_network.unplug(HOSTS[0]):
            await trio.sleep(6)
        await trio.sleep(PATIENCE - 2)
    assert not shop.starts
    await trio.sleep(4)
    assert shop.starts
    assert "jobs no longer wait for the network" in caplog.text


@pytest.mark.parametrize(
    ("fault", "join", "options"),
    [
        ("isolate", HOSTS, {}),
        ("isolate", LAN, {}),
        ("unplug", ["localhost", HOSTS[0]], {}),
        ("unplug", HOSTS, {"majority_of": 1}),
        ("unplug", HOSTS, {"quorum": HOSTS[:1]}),
    ],
)
async def test_other_starts_do_not_wait_for_the_network(
    gossip_network, shop, caplog, fault, join, options
):
    getattr(gossip_network, fault)(HOSTS[0])
    shop.boot(HOSTS[0], join, **options)
    await trio.sleep(2 * PATIENCE)
    assert shop.starts
    assert "could ask none" not in caplog.text
