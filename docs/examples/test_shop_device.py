"""The shop on a simulated network. To search more faults, pass ``--gossip-seeds=30``."""

import hashlib
import os
import random
import signal
from contextlib import asynccontextmanager

import pytest
import trio
from shop_device import PRICE, UPDATING, VERSION, Device, main, missing, set_price

pytestmark = pytest.mark.long

NAMES = ["till-1", "till-2", "till-3"]
FILM = random.Random(0).randbytes(600_000)
DIGEST = hashlib.sha256(FILM).hexdigest()


class FakeDevice(Device):
    def __init__(self, shop, name):
        super().__init__(shop.folder / name)
        self.shop = shop
        self.name = name

    async def upload(self, receipts):
        self.shop.network.note("uploads")
        await trio.sleep(0.5)
        self.shop.uploaded |= receipts
        self.shop.uploaders.add(self.name)

    async def install(self, version):
        self.version_file.write_text(str(version))
        self.shop.installing.send_nowait(self.name)


class Shop:
    """The devices, and what they have uploaded and installed."""

    def __init__(self, network, folder):
        self.network = network
        self.folder = folder
        self.uploaded = {}
        self.uploaders = set()
        self.installing, self.installed = trio.open_memory_channel(10)

    async def main(self, name):
        await main("high-street", name, FakeDevice(self, name))

    @asynccontextmanager
    async def open(self):
        async with self.network.programs(self.main, *NAMES) as members:
            await self.network.wait_agreed()
            yield members

    def sell(self, name, number):
        (self.folder / name / "sales" / f"{name}-{number}.json").write_text("{}")

    async def cut_power(self, then_start):
        """Stop all devices at once, and start some of them with new addresses."""
        for name in NAMES:
            self.network.isolate(name)
        for name in NAMES:
            await self.network.crash(name)
        self.network.heal()
        async with trio.open_nursery() as nursery:
            for number, name in enumerate(then_start):
                self.network.change_address(name, f"10.0.0.{100 + number}")
                nursery.start_soon(self.network.restart, name)
        await self.network.wait_agreed()


@pytest.fixture
def shop(gossip_network, tmp_path):
    return Shop(gossip_network, tmp_path)


async def test_prices_survive_a_power_cut_with_new_addresses(gossip_network, shop):
    async with shop.open() as (first, _, _):
        await set_price(first, "tea", 350)
        await shop.cut_power(then_start=NAMES)
        for name in NAMES:
            till = gossip_network.cluster_of(name)
            assert len(till.members()) == 3
            assert till.shared.get(PRICE.of(sku="tea")) == 350


async def test_the_roster_names_a_device_that_stays_off_until_it_is_retired(gossip_network, shop):
    async with shop.open() as (first, _, _):
        await gossip_network.run_for(2)
        assert missing(first) == []
        await shop.cut_power(then_start=NAMES[:2])
        till = gossip_network.cluster_of("till-1")
        assert missing(till) == ["till-3"]
        till.shared.set_text("device/till-3", "retired")
        assert missing(till) == []


async def test_one_device_uploads_all_sales_and_another_takes_over(gossip_network, shop):
    async with shop.open():
        for name in NAMES:
            shop.sell(name, 1)
        await gossip_network.run_for(20)
        assert len(shop.uploaded) == 3
        assert list(shop.folder.glob("*/sales/*")) == []
        (uploader,) = shop.uploaders

        await gossip_network.crash(uploader)
        shop.sell(gossip_network.serving[0], 2)
        await gossip_network.run_for(20)
        assert len(shop.uploaded) == 4


@pytest.mark.slow
async def test_no_sale_is_lost_in_random_faults(gossip_network, shop):
    async with shop.open():
        async with gossip_network.random_faults():
            for number in range(45):
                shop.sell(NAMES[number % 3], number)
                await trio.sleep(1)
        await gossip_network.run_for(30)
        assert len(shop.uploaded) == 45


async def test_a_file_reaches_a_late_device_after_its_source_has_gone(gossip_network, shop):
    async with shop.open() as (first, _, _):
        await gossip_network.terminate("till-3")
        (shop.folder / "till-1/media" / DIGEST).write_bytes(FILM)
        first.shared.set_text("media", DIGEST)
        await gossip_network.run_for(12)
        await gossip_network.terminate("till-1")
        await gossip_network.restart("till-3")
        await gossip_network.run_for(6)
        assert (shop.folder / "till-3/media" / DIGEST).read_bytes() == FILM


async def test_a_download_is_continued_and_a_damaged_one_repeated(gossip_network, shop, caplog):
    async with shop.open() as (first, _, _):
        (shop.folder / "till-1/media" / DIGEST).write_bytes(FILM)
        (shop.folder / "till-2/media" / f"{DIGEST}.part").write_bytes(FILM[:1000])
        (shop.folder / "till-3/media" / f"{DIGEST}.part").write_bytes(bytes(1000))
        first.shared.set_text("media", DIGEST)
        await gossip_network.run_for(17)
        for name in NAMES:
            assert (shop.folder / name / "media" / DIGEST).read_bytes() == FILM
    assert caplog.text.count("the download is damaged") == 1


async def test_an_update_waits_for_each_device_to_come_back(gossip_network, shop):
    async with shop.open() as (first, _, _):
        first.shared.set(VERSION, 2)
        for name in NAMES:
            assert await shop.installed.receive() == name
            await gossip_network.terminate(name)
            await gossip_network.run_for(12)
            assert shop.installed.statistics().current_buffer_used == 0
            await gossip_network.restart(name)
        await gossip_network.run_for(12)
        till = gossip_network.cluster_of("till-1")
        assert len(till.members(tag={"version": "2"})) == 3
        assert till.shared.get(UPDATING) == ""


async def test_no_device_is_rolled_back_before_a_version_is_set(gossip_network, shop):
    (shop.folder / "till-1").mkdir()
    (shop.folder / "till-1/version").write_text("2")
    async with gossip_network.programs(shop.main, "till-1"):
        await gossip_network.run_for(40)
    assert FakeDevice(shop, "till-1").version == 2


async def test_a_device_keeps_its_version_until_the_new_one_is_on_the_disk(tmp_path, monkeypatch):
    seen = []
    monkeypatch.setattr(os, "fsync", lambda _: seen.append(Device(tmp_path).version))
    monkeypatch.setattr(signal, "raise_signal", lambda _: seen.append(Device(tmp_path).version))
    await Device(tmp_path).install(2)
    assert seen == [1, 2]
