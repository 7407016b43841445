"""The warning that a member's container is nearly full."""

import pytest
import trio

from tests.clocks import START
from tests.control_groups import MIB, Machine
from tests.drivers import driver_of
from trio_gossip._runtime.low_memory import MEMORY_STEADY_SECONDS
from trio_gossip._runtime.wall_clock import WallClock


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return Machine(tmp_path, monkeypatch, own="/app")


async def hold(cluster, mebibytes):
    for number in range(mebibytes):
        cluster.expiring("carts", ttl=3600).set(str(number), bytes(MIB))
    await trio.sleep(3)


def count(cluster, counter="memory_low"):
    return cluster.statistics().engine.counters.get(counter, 0)


@pytest.mark.long
async def test_a_member_warns_once_from_80_percent_and_stays_healthy(machine, caplog):
    machine.set_group(used=79, limit=100)
    async with machine.open_cluster() as cluster:
        await hold(cluster, 3)
        assert count(cluster) == 0
        machine.set_group(used=80, limit=100)
        await hold(cluster, 4)
        await hold(cluster, 5)
        assert count(cluster) == 2
        assert cluster.trouble() is None
    (line,) = [line for line in caplog.messages if "out of memory" in line]
    assert "80 of 100 MiB" in line
    assert "about 4.0 MiB of expiring keys (expiring_bytes_max). Raise" in line


@pytest.mark.long
async def test_tiny_keys_and_unread_messages_are_named(machine, caplog):
    machine.set_group(used=1, limit=4)
    async with machine.open_cluster() as cluster:
        for number in range(200):
            cluster.shared.set(str(number), b"")
        with cluster.subscribe("news"):
            cluster.publish("news", bytes(MIB))
            await trio.sleep(3)
            machine.set_group(used=4, limit=4)
            await trio.sleep(MEMORY_STEADY_SECONDS + 3)
    assert "0.1 MiB of state" in caplog.text
    assert "1.0 MiB of unread topic messages" in caplog.text


@pytest.mark.long
@pytest.mark.parametrize(("parent", "own"), [(90, 10), (45, 45), (90, 45)])
async def test_either_a_full_parent_or_a_full_group_counts_once(machine, parent, own):
    machine.set_group(used=parent, limit=100)
    machine.set_group("app", used=own, limit=50)
    async with machine.open_cluster() as cluster:
        await hold(cluster, 3)
        assert count(cluster) == 1


@pytest.mark.long
@pytest.mark.parametrize("limit", [None, 200])
async def test_nothing_is_read_without_a_limit_or_for_negligible_data(machine, limit):
    machine.set_group(used=199, limit=limit)
    async with machine.open_cluster() as cluster:
        machine.reads = 0
        await hold(cluster, 3)
        assert machine.reads == 0
        assert count(cluster) == 0


@pytest.mark.long
@pytest.mark.parametrize("limit", [None, 200])
async def test_a_removed_or_much_higher_limit_ends_the_readings(machine, limit):
    machine.set_group(used=90, limit=100)
    async with machine.open_cluster() as cluster:
        machine.set_group(used=199, limit=limit)
        await hold(cluster, 3)
        machine.reads = 0
        await trio.sleep(2 * MEMORY_STEADY_SECONDS)
        assert machine.reads == 0
        assert count(cluster) == 0


@pytest.mark.long
async def test_steady_data_is_checked_rarely(machine):
    machine.set_group(used=90, limit=100)
    async with machine.open_cluster() as cluster:
        await hold(cluster, 3)
        await trio.sleep(1.5 * MEMORY_STEADY_SECONDS)
        assert count(cluster) == 2


@pytest.mark.long
async def test_busy_timers_cause_one_reading_a_second(machine):
    machine.set_group(used=4, limit=4)
    async with machine.open_cluster() as cluster:
        for number in range(8):
            cluster.expiring("carts", ttl=60).set(str(number), bytes(MIB))
            driver_of(cluster).features.low_memory.check(START + 100 + number / 4)
        assert count(cluster) == 2


@pytest.mark.long
async def test_a_failed_reading_is_counted_and_tried_again(machine):
    machine.set_group(used=90, limit=100)
    async with machine.open_cluster() as cluster:
        (machine.mount / "memory.max").unlink()
        await hold(cluster, 3)
        (machine.mount / "memory.max").write_text("much")
        await hold(cluster, 4)
        assert count(cluster, "memory_unreadable") == 2
        machine.set_group(used=90, limit=100)
        await hold(cluster, 5)
        assert count(cluster) == 1


@pytest.mark.long
async def test_nothing_is_read_in_the_kit(machine, gossip_network):
    machine.set_group(used=90, limit=100)
    async with gossip_network.clusters("a") as (cluster,):
        await hold(cluster, 3)
    assert machine.reads == 0


def test_a_member_in_real_time_is_not_taken_for_a_simulated_one():
    async def is_real():
        return WallClock().is_real

    assert trio.run(is_real)
