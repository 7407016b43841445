"""A random history of the shop: storms of overlapping faults, each followed by a calm.

Prices are set and receipts written all the time. One storm has a rotation of the key, one an update
of all devices, and one the delivery of a new device. After the rotation, a stolen device with the
old key takes part in the storms.
"""

import random
from contextlib import ExitStack, suppress

import attrs
import shop_device
import trio

from tests.project.shop.ledger import JOBS, LONGEST_WAIT, VISITOR, check
from tests.project.shop.site import NEW_KEY, OLD_KEY, Site
from trio_gossip import GossipError

POOL = [f"10.0.0.{number}" for number in range(100, 112)]

SETTLE_SECONDS = 120.0
"""Time in which the shop must be whole after a storm. No wait for silent hosts fits into it."""

REST_SECONDS = 40.0
PACKETS_AT_REST = 3
"""Maximum number of datagrams that a device sends in a second, on average. It needs about 1.5."""


@attrs.frozen
class Weather:
    """The size of a history. A pair has the least and the greatest number.

    Attributes:
        faults: The number of faults in each storm.
        scales: A fault lasts for up to one of these numbers of seconds.
    """

    devices: tuple[int, int]
    storms: int
    faults: tuple[int, int]
    scales: tuple[float, ...]


SEASON = Weather(devices=(3, 5), storms=3, faults=(2, 4), scales=(5, 20, 60))
GALE = Weather(devices=(3, 4), storms=1, faults=(4, 7), scales=(10, 40, 90))


class History:
    def __init__(self, network, folder, weather):
        self.network = network
        self.weather = weather
        self.rng = self._new_rng("plan")
        self.names = [f"till-{at + 1}" for at in range(self.rng.randint(*weather.devices))]
        self.site = Site(network, folder, [*self.names, VISITOR], self._new_rng("site"))
        self.ledger = self.site.ledger
        self.delivered = self.names[:-1]
        self.version = 1
        self.is_removed = False
        self.has_grace = False
        self.is_key_gone = False
        self.is_trading = True

    def _new_rng(self, purpose):
        """Return a generator of its own, so that a seed's faults do not depend on the members."""
        return random.Random(f"{self.network.seed} {purpose}")

    def note(self, text):
        self.network.note(text)

    async def play(self):
        share_without_battery = self.rng.choice([0, 0.5, 1])
        for host in self.site.hosts.values():
            host.has_battery = self.rng.random() >= share_without_battery
        storms = self.weather.storms
        chores = [self.rotate, self.update, self.deliver]
        storm_of = {chore: self.rng.randrange(storms) for chore in chores}
        faults = [self.power_cut, self.blackout, self.partition, self.new_leases, self.lost_links]

        async with self.site.open(), trio.open_nursery() as background:
            for name in self.delivered:
                self.site.switch_on(name)
            await self.settle()
            background.start_soon(self.trade, self._new_rng("trade"))
            for storm in range(storms):
                count = self.rng.randint(*self.weather.faults)
                events = self.rng.choices(faults, weights=[3, 2, 3, 2, 1], k=count)
                events += [chore for chore in chores if storm_of[chore] == storm]
                events += [self.correct_clocks, self.visit]
                async with trio.open_nursery() as nursery:
                    for number, event in enumerate(events):
                        nursery.start_soon(self._later, event, self._new_rng(f"{storm} {number}"))
                await self.calm()
            self.is_trading = False
            await self.finish()
            background.cancel_scope.cancel()

    async def _later(self, event, rng):
        await trio.sleep(rng.uniform(0, 30))
        self.note(f"{event.__name__} begins")
        await event(rng)

    async def trade(self, rng):
        while self.is_trading:
            if serving := self.ledger.serving():
                process = rng.choice(serving)
                # A price that is set only once cannot hide its loss behind a later write.
                sku = rng.choice(["tea", "milk", f"item-{len(self.ledger.writes)}"])
                self.start_in(process, self.ledger.set_price, process, sku)
                receipt = f"{len(self.ledger.sold)}.json"
                (self.site.folder / process.name / "sales" / receipt).write_text("{}")
                self.ledger.sold.add(receipt)
            await trio.sleep(rng.uniform(0, 8))

    def start_in(self, process, function, *arguments):
        if process.name in self.network.serving:
            self.network.start_soon(process.name, function, *arguments)

    # -- faults ---------------------------------------------------------------------------

    def _some(self, rng):
        return rng.sample(self.names, rng.randint(1, len(self.names) - 1))

    def _duration(self, rng):
        return rng.uniform(0, rng.choice(self.weather.scales))

    def _draw_leases(self, rng, names):
        """Give hosts new addresses, or each other's."""
        hosts = self.site.hosts
        if len(names) > 1 and rng.random() < 0.5:
            addresses = [hosts[name].address for name in (*names[1:], names[0])]
        else:
            in_use = {host.address for host in hosts.values()}
            addresses = rng.sample([free for free in POOL if free not in in_use], len(names))
        self.site.lease(dict(zip(names, addresses, strict=True)))

    async def _switch_on(self, name, seconds):
        await trio.sleep(seconds)
        self.site.switch_on(name)

    async def power_cut(self, rng, names=None):
        names = names or self._some(rng)
        for name in names:
            self.site.switch_off(name)
        await trio.sleep(1 + self._duration(rng))
        if rng.random() < 0.5:
            self._draw_leases(rng, names)
        spread = rng.choice([0, 5, 25])
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(self._switch_on, name, rng.uniform(0, spread))

    async def blackout(self, rng):
        """Cut the power of the whole site. The switch may come back later than the devices."""
        seconds = rng.uniform(0, 100)
        if rng.random() < 0.04:
            seconds += LONGEST_WAIT
        ports = random.Random(rng.random())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.power_cut, rng, self.names)
            nursery.start_soon(self.lost_links, ports, self.names, seconds)

    async def lost_links(self, rng, names=None, seconds=None):
        """Restart a switch. Its ports come up one by one, and may not forward at first."""

        async def port(name, down, blocked):
            with ExitStack() as stack:
                with self.site.unplugged(name):
                    await trio.sleep(down)
                    if blocked:
                        stack.enter_context(self.site.partitioned([name]))
                await trio.sleep(blocked)

        names = names or rng.sample(self.names, rng.randint(1, len(self.names)))
        seconds = seconds or self._duration(rng)
        spread = rng.choice([0, 3, 15])
        blocked = rng.choice([0, 0, 15])
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(port, name, seconds + rng.uniform(0, spread), blocked)
            if rng.random() < 0.5:
                await trio.sleep(seconds)
                self._draw_leases(rng, names)

    async def partition(self, rng):
        seconds = self._duration(rng)
        if rng.random() < 0.02:
            seconds += LONGEST_WAIT
        with self.site.partitioned(self._some(rng)):
            await trio.sleep(seconds)

    async def new_leases(self, rng):
        self._draw_leases(rng, rng.sample(self.names, rng.randint(1, len(self.names))))

    async def correct_clocks(self, rng):
        await trio.sleep(rng.uniform(0, 20))
        for name in rng.choice([[], self._some(rng), self.names]):
            if self.site.hosts[name].clock:
                self.site.set_clock(name, 0.0)

    # -- the operator ---------------------------------------------------------------------

    async def operate(self, rng, command, names):
        """Run a command on one of some devices, and repeat it until it has succeeded."""
        has_succeeded = trio.Event()

        async def attempt(cluster, has_ended):
            try:
                with suppress(GossipError):
                    await command(cluster)
                    has_succeeded.set()
            finally:
                has_ended.set()

        deadline = trio.current_time() + LONGEST_WAIT + 2 * SETTLE_SECONDS
        while not has_succeeded.is_set():
            check(trio.current_time() < deadline, f"{command.__name__} keeps failing on {names}")
            process = self.ledger.processes.get(rng.choice(names))
            if process in self.ledger.serving():
                has_ended = trio.Event()
                self.start_in(process, attempt, process.cluster, has_ended)
                with trio.move_on_after(60):
                    await has_ended.wait()
            await trio.sleep(3)

    async def rotate(self, rng):
        leaked = rng.choice([None, True, False])
        pause = rng.choice([0, 3, 10])

        async def rotation(cluster):
            await cluster.keys.install(NEW_KEY)
            await trio.sleep(pause)
            await cluster.keys.use(NEW_KEY)
            await trio.sleep(pause)
            await cluster.keys.remove(OLD_KEY, leaked=leaked)
            self.note(f"the old key is removed, with leaked={leaked}")

        await self.operate(rng, rotation, [rng.choice(self.delivered)])  # always on the same one
        self.has_grace = leaked is False
        self.is_removed = True

    async def update(self, rng):
        async def set_version(cluster):
            cluster.shared.set(shop_device.VERSION, 2)
            await cluster.confirm()

        await self.operate(rng, set_version, self.delivered)
        self.version = 2

    async def deliver(self, rng):
        self.site.copy_key_file(rng.choice(self.delivered), self.names[-1])
        self.delivered = self.names
        self.site.switch_on(self.names[-1])

    async def visit(self, rng):
        """Switch the stolen device on, if the old key was gone before this storm."""
        if self.is_key_gone:
            self.site.switch_on(VISITOR)
            await trio.sleep(rng.uniform(15, 60))
            self.site.switch_off(VISITOR)

    # -- between the storms ---------------------------------------------------------------

    async def calm(self):
        """Follow the manual's steps after a rotation, and check the shop once it is whole."""
        if self.is_removed and not self.is_key_gone:
            await trio.sleep(4)  # until every device has loaded its key file
            # A boot with another clock ends a grace period.
            if not (self.has_grace and any(map(self.site.has_grace, self.delivered))):
                await self.replace_key_files()
            await self.settle()
            if self.has_grace:

                async def end_grace(cluster):
                    await cluster.keys.use(NEW_KEY)
                    await cluster.keys.remove(OLD_KEY, leaked=True)

                await self.operate(self._new_rng("grace"), end_grace, self.delivered)
            await self.wait_until(self.find_old_key)
            self.is_key_gone = True
        await self.settle()
        self.ledger.check_prices()

    async def replace_key_files(self):
        hosts = [self.site.hosts[name] for name in self.delivered]
        source = next(host for host in hosts if host.keys.list() == (NEW_KEY,))
        for host in hosts:
            if host.keys.list()[0] != NEW_KEY:
                self.note(f"{host.name} has missed the rotation, and gets a key file")
                self.ledger.counts["new key files"] += 1
                self.site.switch_off(host.name)
                await trio.sleep(1)
                self.site.copy_key_file(source.name, host.name)
                self.site.switch_on(host.name)

    def find_old_key(self):
        for name in self.delivered:
            if OLD_KEY in self.site.hosts[name].keys.list() or self.site.has_grace(name):
                return f"{name} still accepts the removed key"
        return None

    def find_flaw(self):
        """Return why the shop is not one cluster with one runner of each job, or None."""
        serving = self.ledger.serving()
        if len(serving) < len(self.delivered):
            return f"only {serving} have started"
        everybody = {_identity(process.cluster.local) for process in serving}
        for process in serving:
            listed = set(map(_identity, process.cluster.members()))
            if listed != everybody:
                return f"{process} lists {sorted(listed)} in place of {sorted(everybody)}"
            if not process.cluster.is_ready:
                return f"{process} is not ready: {process.cluster.trouble()}"
            if process.cluster.local.tags["version"] != str(self.version):
                return f"{process} is not updated"
            if self.ledger.read(process) != self.ledger.read(serving[0]):
                return f"{process} and {serving[0]} have different prices"
        for job in JOBS:
            if len(self.ledger.runners(job)) != 1:
                return f"the runners of {job} are {self.ledger.runners(job)}"
        return None

    async def wait_until(self, find_flaw):
        with trio.move_on_after(SETTLE_SECONDS):
            while find_flaw():
                await trio.sleep(1)
        check(not find_flaw(), f"long after the last fault, {find_flaw()}")

    async def settle(self):
        await self.wait_until(self.find_flaw)
        self.note("the shop is whole")
        self.ledger.note_whole()

    def find_trouble(self):
        if self.ledger.uploaded != self.ledger.sold:
            return f"{sorted(self.ledger.sold - self.ledger.uploaded)} are not uploaded"
        for process in self.ledger.serving():
            if trouble := process.cluster.trouble():
                return f"{process} reports {trouble}"
            if absent := shop_device.missing(process.cluster):
                return f"the roster of {process} misses {absent}"
        return None

    async def finish(self):
        await self.wait_until(self.find_trouble)
        await self.rest()
        check(self.ledger.counts["confirmed"], "no price has been confirmed")
        self.ledger.check_prices()

        runs = self.ledger.counts["runs"]
        self.site.switch_on(VISITOR)
        await trio.sleep(20)
        check(not self.ledger.processes[VISITOR].cluster.is_ready, "the stolen device is ready")
        check(NEW_KEY not in self.site.hosts[VISITOR].keys.list(), "it has got the new key")
        check(self.ledger.counts["runs"] == runs, "it has started or moved a job")
        check(not self.find_flaw(), f"beside it, {self.find_flaw()}")

    async def rest(self):
        await trio.sleep(10)
        logs = len(self.ledger.logs)
        runs = self.ledger.counts["runs"]
        sent = self.network.statistics().sent
        serving = self.ledger.serving()
        incarnations = [process.cluster.local.incarnation for process in serving]
        await trio.sleep(REST_SECONDS)
        check(not self.ledger.logs[logs:], f"the shop warns at rest: {self.ledger.logs[logs:]}")
        check(self.ledger.counts["runs"] == runs, "a job has moved at rest")
        has_refuted = incarnations != [process.cluster.local.incarnation for process in serving]
        check(not has_refuted, "a device was accused at rest")
        rate = (self.network.statistics().sent - sent) / REST_SECONDS / len(serving)
        check(rate < PACKETS_AT_REST, f"each device sends {rate:.1f} datagrams a second at rest")


def _identity(member):
    return member.name, str(member.address), member.life, member.state.name
