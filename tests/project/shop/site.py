"""The shop's devices on a LAN in the kit, with their power, links, leases, clocks and key files.

Each device runs ``main`` of ``docs/examples/shop_device.py``. The site only supplies what a
directory and a supervisor would, and reports to the ledger.
"""

import shutil
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from contextvars import copy_context
from types import SimpleNamespace

import attrs
import pytest
import shop_device
import trio

from tests.project.shop.ledger import Ledger
from trio_gossip import open_member
from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip._runtime.wall_clock import HOST_CLOCK
from trio_gossip.testing.kit import machine, members
from trio_gossip.testing.kit.keys import NO_KEYS
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring import keyring

OLD_KEY = Key(b"o" * 32)
NEW_KEY = Key(b"n" * 32)


@attrs.define(eq=False)
class Host:
    """One device, whether it is on or off.

    Attributes:
        cuts: The number of reasons for which it has no power. At first, it is in its box.
        unplugs: The number of reasons for which it has no link.
        clock: The seconds by which its clock is ahead.
        keys: The keys of its latest process.
        power: Cancelled by a power cut.
    """

    name: str
    address: str
    cuts: int = 1
    unplugs: int = 0
    has_battery: bool = True
    clock: float = 0.0
    keys: Keyring | None = None
    power: trio.CancelScope = attrs.Factory(trio.CancelScope)
    has_power: trio.Event = attrs.Factory(trio.Event)
    has_installed: trio.Event = attrs.Factory(trio.Event)
    silence: ExitStack = attrs.Factory(ExitStack)


class Till(shop_device.Device):
    """The two methods that the example leaves to its user."""

    def __init__(self, site, name):
        super().__init__(site.folder / name)
        self._site = site
        self._name = name

    async def upload(self, receipts):
        await trio.sleep(0.5)
        self._site.ledger.uploaded.update(receipts)

    async def install(self, version):
        self._site.ledger.note_install(self._name)
        self.version_file.write_text(str(version))
        self._site.hosts[self._name].has_installed.set()


class Site:
    """The hosts and their faults. All faults may overlap."""

    def __init__(self, network, folder, names, rng):
        self.network = network
        self.folder = folder
        self.hosts = {name: Host(name, f"10.0.0.{100 + at}") for at, name in enumerate(names)}
        self.ledger = Ledger(self)
        self._rng = rng
        self._partitions = []
        for name in names:
            (folder / name / "sales").mkdir(parents=True)
            Keyring([OLD_KEY]).save(self._key_file(name))

    @asynccontextmanager
    async def open(self):
        """Run the supervisors. All devices are off, and have never run the example."""
        async with AsyncExitStack() as stack:
            for host in self.hosts.values():
                # The kit can only restart a process that it knows.
                programs = self.network.programs(_factory_test, host.name, host=host.name)
                await stack.enter_async_context(programs)
                host.silence.enter_context(self.network.isolate(host.name))
                await self.network.crash(host.name)
                self.network.change_address(host.name, host.address)
            patch = stack.enter_context(pytest.MonkeyPatch.context())
            self._give_key_files(patch)
            stack.enter_context(self.ledger.watching(patch))
            try:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self.ledger.keep_observing)
                    for host in self.hosts.values():
                        nursery.start_soon(self._supervise, host)
                    yield self
                    nursery.cancel_scope.cancel()
            except BaseExceptionGroup as group:
                raise_unwrapped(group)

    # -- power ----------------------------------------------------------------------------

    async def _supervise(self, host):
        async def main(name):
            await shop_device.main("high-street", name, Till(self, name))

        while True:
            await host.has_power.wait()
            if host.cuts:  # the power has failed again at once
                continue
            is_started = False
            with trio.CancelScope() as host.power:
                host.silence.close()
                if not host.has_battery:
                    self.set_clock(host.name, self._rng.uniform(5, 6) - self.network.time())
                while True:
                    await trio.sleep(self._rng.uniform(0.1, 3))
                    host.has_installed = trio.Event()
                    self.ledger.note_start(host.name)
                    is_started = True
                    await self.network.restart(host.name, program=main)
                    await host.has_installed.wait()
                    is_started = False  # a cancelled `terminate` kills the process too
                    await self.network.terminate(host.name)
                    self.ledger.note_end(host.name)
            if is_started:
                await self.network.crash(host.name)

    def switch_off(self, name):
        host = self.hosts[name]
        host.cuts += 1
        if host.cuts == 1:
            host.silence.enter_context(self.network.isolate(name))
            host.has_power = trio.Event()
            host.power.cancel()
            self.ledger.note_end(name)

    def switch_on(self, name):
        host = self.hosts[name]
        host.cuts -= 1
        if host.cuts == 0:
            host.has_power.set()

    def set_clock(self, name, ahead):
        self.hosts[name].clock = ahead
        self.network.set_clock(name, ahead)

    # -- the network ----------------------------------------------------------------------

    @contextmanager
    def unplugged(self, name):
        self.hosts[name].unplugs += 1
        with self.network.unplug(name):
            self.ledger.observe()
            yield
        self.hosts[name].unplugs -= 1
        self.ledger.observe()

    @contextmanager
    def partitioned(self, side):
        """Cut some hosts off from the others. All of them keep their links."""
        self._partitions.append(side)
        with self.network.partition(side, [name for name in self.hosts if name not in side]):
            self.ledger.observe()
            yield
        self._partitions.remove(side)
        self.ledger.observe()

    def lease(self, addresses):
        """Give hosts other addresses, all at once."""
        self.ledger.note_leases(addresses)
        for name, address in addresses.items():
            self.hosts[name].address = address
            self.network.change_address(name, address)

    def is_cut(self, one, other):
        """Return whether the network passes nothing between two hosts."""
        if self.hosts[one].unplugs or self.hosts[other].unplugs:
            return True
        return any((one in side) != (other in side) for side in self._partitions)

    # -- keys -----------------------------------------------------------------------------

    def _key_file(self, name):
        return self.folder / name / "cluster.keys"

    def _give_key_files(self, patch):
        """Let each device load and save its own key file, by its own clock, as the kit does not."""

        def load(name, arguments):
            path = self.folder / name / arguments["keyring"]
            self.hosts[name].keys = Keyring.load(path, autosave=True)
            return {**NO_KEYS, "keyring": self.hosts[name].keys}

        patch.setattr(members, "own_keys", load)
        patch.setattr(machine, "own_keys", lambda name, keys: keys)
        clocks = SimpleNamespace(time=self.network.time, monotonic=trio.current_time)
        patch.setattr(keyring, "time", clocks)

    def copy_key_file(self, source, target):
        shutil.copy(self._key_file(source), self._key_file(target))

    def has_grace(self, name):
        """Return whether the old key is in its grace period, by a host's own clock."""
        host = self.hosts[name]
        now = self.network.time() + host.clock
        context = copy_context()
        context.run(HOST_CLOCK.set, lambda: now)
        return context.run(host.keys.find_retired, OLD_KEY.id) is not None

    def share_keys(self, one, other):
        """Return whether each of two hosts has the key with which the other one encrypts."""
        ours = self.hosts[one].keys
        theirs = self.hosts[other].keys
        if ours is None or theirs is None:
            return True
        return ours.list()[0] in theirs.list() and theirs.list()[0] in ours.list()


async def _factory_test(name):
    async with open_member(name):
        await trio.sleep_forever()
