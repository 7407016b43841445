"""The program of a till or a display, in a shop that has DHCP but no server.

Usage: python shop_device.py SITE NAME, in the device's own directory, which has cluster.keys.
"""

import hashlib
import logging
import os
import signal
import sys
from collections.abc import AsyncIterator
from itertools import islice
from pathlib import Path

import trio

from trio_gossip import Call, Cluster, GossipError, SharedValue, StreamCall, open_member

PRICE = SharedValue("price/{sku}", int | None, default=None)
VERSION = SharedValue("version", int | None, default=None)  # the one that all should have
UPDATING = SharedValue("updating", str, default="")  # the device whose turn it is

SALES = Call("sales", None, dict[str, str])
UPLOADED = Call("uploaded", list[str], None)
UPDATE = Call("update", int, None)
FETCH = StreamCall("fetch", tuple[str, int], bytes)  # a file's SHA-256, and an offset

log = logging.getLogger("shop")


class Device:
    """The files of a device. Replace ``upload`` and ``install`` with your own."""

    def __init__(self, folder: Path) -> None:
        self.sales = folder / "sales"
        self.media = folder / "media"
        self.sales.mkdir(parents=True, exist_ok=True)
        self.media.mkdir(exist_ok=True)
        self.version_file = folder / "version"
        self.version = int(self.version_file.read_text()) if self.version_file.exists() else 1

    async def upload(self, receipts: dict[str, str]) -> None:
        """Send receipts to the head office, which must ignore those that it already has."""
        print("uploaded", *receipts, flush=True)

    async def install(self, version: int) -> None:
        """Install a version, and stop, so that the supervisor starts it."""
        partial = self.version_file.with_suffix(".part")
        with partial.open("w") as file:
            print(version, file=file, flush=True)
            os.fsync(file.fileno())
        partial.replace(self.version_file)  # in one step, since the power can fail at any time
        signal.raise_signal(signal.SIGTERM)


async def set_price(cluster: Cluster, sku: str, cents: int | None) -> None:
    """Set a price. Withdraw it with None, since a device in a drawer can miss a deletion."""
    cluster.shared.set(PRICE.of(sku=sku), cents)
    await cluster.confirm()


def missing(cluster: Cluster) -> list[str]:
    """Return the devices that are off, even if they have been since before a power cut."""
    entries = cluster.shared.items("device/")
    roster = {entry.key.removeprefix("device/") for entry in entries if entry.value != b"retired"}
    return sorted(roster - {member.name for member in cluster.members()})


async def upload_sales(cluster: Cluster, device: Device) -> None:
    """Upload every device's receipts. A device keeps them until they have arrived."""
    while True:
        async with cluster.ask_all({}, SALES, None, timeout=20) as replies:
            batches = {name: receipts async for name, receipts in replies if receipts}
        for name, receipts in batches.items():
            try:
                await device.upload(receipts)
                await cluster.ask(name, UPLOADED, list(receipts), timeout=20)
            except (GossipError, OSError) as error:
                log.warning("will upload the sales of %s again: %s", name, error)
        await trio.sleep(10)


async def roll_out(cluster: Cluster) -> None:
    """Update one device at a time. One that does not come back keeps its turn, and halts this."""
    while True:
        await trio.sleep(5)
        wanted = cluster.shared.get(VERSION)
        if wanted is None:  # a default would roll back a new device that has started alone
            continue
        devices = cluster.members(tag="version")
        versions = {member.name: int(member.tags["version"]) for member in devices}
        turn = cluster.shared.get(UPDATING)
        if not turn or versions.get(turn) == wanted:
            turn = min((name for name in versions if versions[name] != wanted), default="")
        if turn != cluster.shared.get(UPDATING):
            cluster.shared.set(UPDATING, turn)
        if turn in versions:
            try:
                await cluster.confirm()  # this device may be next, so the others must know the turn
                await cluster.ask(turn, UPDATE, wanted, timeout=600)
            except GossipError as error:
                log.warning("will update %s again: %s", turn, error)


async def keep_media(cluster: Cluster, device: Device) -> None:
    """Fetch the current file from any device that has it, and then offer it too."""
    while True:
        await cluster.wait_ready()
        digest = cluster.shared.get_text("media")  # the SHA-256 of the file
        if digest and cluster.local.tags.get("media") != digest:
            try:
                if not (device.media / digest).exists():
                    await fetch(cluster, device.media / digest)
                cluster.update_tags({"media": digest})
            except (GossipError, OSError) as error:
                log.warning("will fetch %s again: %s", digest, error)
        await trio.sleep(5)


async def fetch(cluster: Cluster, path: Path) -> None:
    """Continue a download, and give the file its name only when it is whole and on the disk."""
    partial = path.with_suffix(".part")
    async with await trio.open_file(partial, "a+b") as file:
        request = (path.name, await file.tell())
        async with cluster.stream_any({"media": path.name}, FETCH, request, timeout=600) as chunks:
            async for chunk in chunks:
                await file.write(chunk)
        await file.seek(0)  # which also flushes
        await trio.to_thread.run_sync(os.fsync, file.fileno())
        digest = await trio.to_thread.run_sync(hashlib.file_digest, file.wrapped, "sha256")
    if digest.hexdigest() != path.name:
        partial.unlink()
        raise OSError("the download is damaged")
    partial.replace(path)


def add_handlers(cluster: Cluster, device: Device) -> None:
    @cluster.answers(SALES)
    async def sales(_: None) -> dict[str, str]:
        return {path.name: path.read_text() for path in islice(device.sales.glob("*.json"), 100)}

    @cluster.answers(UPLOADED)
    async def uploaded(names: list[str]) -> None:
        for name in names:
            (device.sales / Path(name).name).unlink(missing_ok=True)

    @cluster.answers(UPDATE, limit=1)
    async def update(version: int) -> None:
        if version != device.version:
            await device.install(version)

    @cluster.answers(FETCH, limit=2)
    async def send(request: tuple[str, int]) -> AsyncIterator[bytes]:
        digest, offset = request
        async with await trio.open_file(device.media / Path(digest).name, "rb") as file:
            await file.seek(offset)
            while chunk := await file.read(256 * 1024):
                yield chunk


async def show_roster(cluster: Cluster) -> None:
    await cluster.wait_ready()
    shown = None
    with cluster.events() as events:
        while True:
            line = f"{len(cluster.members())} on, missing: {' '.join(missing(cluster)) or 'none'}"
            if line != shown:
                print(line, flush=True)
            shown = line
            with trio.move_on_after(5):  # a change of a shared key is no event
                await anext(events)


async def main(site: str, name: str, device: Device) -> None:
    async with open_member(
        name,
        cluster=site,
        join="lan+broadcast",
        keyring="cluster.keys",
        store="gossip.db",
        tags={"version": str(device.version)},
        control=True,
    ) as cluster:
        add_handlers(cluster, device)
        cluster.shared.set_text(f"device/{name}", "in use")
        cluster.add_singleton("upload", upload_sales, cluster, device)
        cluster.add_singleton("roll-out", roll_out, cluster)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_media, cluster, device)
            nursery.start_soon(show_roster, cluster)


if __name__ == "__main__":
    try:
        trio.run(main, sys.argv[1], sys.argv[2], Device(Path()))
    except* KeyboardInterrupt:
        pass
