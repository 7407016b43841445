"""What the shop's devices have run, confirmed and read, and the manual's promises about that.

The ledger knows the faults from the site, and asks the members only for what a program can see.
"""

import logging
import math
from collections import Counter, defaultdict
from contextlib import contextmanager, suppress
from enum import Enum
from functools import partial
from itertools import combinations

import attrs
import shop_device
import trio

from trio_gossip import Config, GossipError, PeerUnreachableError
from trio_gossip.testing.kit.tasks import CURRENT_PROCESS

JOBS = ("upload_sales", "roll_out")
VISITOR = "stolen"
"""The device that boots only after its key has been removed."""

PATIENCE = Config.lan(name="any").job_patience
LONGEST_WAIT = 10 * PATIENCE
MEETING_SECONDS = 45.0
"""Time in which groups meet once they can. It has three periods of the broadcasts."""

LOOK_SECONDS = 0.5


class BrokenPromiseError(AssertionError):
    pass


def check(holds, text):
    if not holds:
        raise BrokenPromiseError(f"at {trio.current_time():.1f} s, {text}")


class Excuse(Enum):
    """The manual's causes of two runners that these faults can bring about."""

    OUTLASTED = "a partition, or a start without a network, outlasts the wait"
    FOUNDED_APART = "processes that are cut off, but have a network, start a new cluster"
    LOCKED_OUT = "a running member is locked out by the removal of its key"
    CHANGED_SIDES = "a host of the majority restarts on the waiting side"
    TOOK_ADDRESS = "a machine takes the address of another that is running or cut off"


@attrs.define(eq=False)
class Process:
    """One start of a device.

    Attributes:
        founders: This process and all that it has met, also through others. Two processes that
            have none in common belong to clusters that were founded apart.
        linked_since: The time from which it has had a link without a break.
        had_link: Whether it has had one at any time.
        had_network: Whether it has met another host, or has had a link for ``job_patience``.
        witnesses: The prices that each ready device in its reach had at its start.
    """

    name: str
    started_at: float
    founders: set = attrs.Factory(set)
    linked_since: float = math.inf
    had_link: bool = False
    had_network: bool = False
    witnesses: dict = attrs.Factory(dict)
    cluster: object = None

    def __repr__(self):
        return f"{self.name} (started at {self.started_at:.1f})"


@attrs.define(eq=False)
class Write:
    """One price. Its value is its index in the ledger.

    Attributes:
        replaces: The writes that its device had read before, directly or through another write.
    """

    sku: str
    name: str
    at: float
    has_right_clock: bool
    replaces: set = attrs.field(repr=False)
    is_confirmed: bool = False

    def may_lose_to(self, other):
        """Return whether the manual lets another write of the same price win."""
        if other in self.replaces:
            return False
        return other.at >= self.at or not self.has_right_clock


@attrs.define
class Gap:
    """The latest time for which two hosts could not talk, for lack of a network or a key."""

    since: float = -math.inf
    until: float = -math.inf


@attrs.frozen
class Vacancy:
    """An address that a host has given up."""

    name: str
    address: str
    at: float
    was_running: bool


class Ledger:
    """The record of one history.

    Attributes:
        processes: The running process of each device.
        runs: The processes that are running each job.
        counts: How often each thing has happened, and each excuse was needed.
        logs: The time, the device and the text of each warning and error.
    """

    def __init__(self, site):
        self._site = site
        self._network = site.network
        self.processes = {}
        self.runs = {job: [] for job in JOBS}
        self.writes = []
        self.sold = set()
        self.uploaded = set()
        self.counts = Counter()
        self.logs = []
        self._gaps = defaultdict(Gap)
        self._excused = {}
        self._vacancies = []
        self._address_taken_at = -math.inf
        self._keys_clashed_at = -math.inf
        self._has_read = set()
        self._updating = set()
        self._doubled = set()
        self._tracebacks = []
        self._broken = None

    @contextmanager
    def watching(self, patch):
        """Hear of each member, job and warning of the example."""
        ledger = self

        class Collector(logging.Handler):
            def emit(self, record):
                name = getattr(CURRENT_PROCESS.get(), "name", None)
                ledger.logs.append((trio.current_time(), name, record.getMessage()))
                if record.exc_info:
                    ledger._tracebacks.append(self.format(record))

        for job in JOBS:
            patch.setattr(shop_device, job, partial(self._run, job, getattr(shop_device, job)))
        patch.setattr(shop_device, "add_handlers", partial(self._open, shop_device.add_handlers))
        collector = Collector(logging.WARNING)
        logging.getLogger().addHandler(collector)
        try:
            yield
        finally:
            logging.getLogger().removeHandler(collector)

    # -- processes and hosts --------------------------------------------------------------

    def note_start(self, name):
        process = Process(name, trio.current_time())
        process.founders.add(process)
        for other in self.serving():
            if other.cluster.is_ready and not self._is_apart(name, other.name):
                process.witnesses[other] = self.read(other)
        self.processes[name] = process
        self._updating.discard(name)
        self.counts["starts"] += 1
        self.observe()

    def note_end(self, name):
        self.processes.pop(name, None)
        self.observe()

    def note_leases(self, addresses):
        """Note the addresses that hosts are about to get."""
        now = trio.current_time()
        for name in addresses:
            address = self._site.hosts[name].address
            self._vacancies.append(Vacancy(name, address, now, name in self.processes))
        for vacancy in self._vacancies:
            for taker, address in addresses.items():
                if address == vacancy.address and self._is_expected_at(vacancy, taker):
                    self._address_taken_at = now

    def _is_expected_at(self, vacancy, taker):
        """Return whether others may still look for a live device at an address that it has left."""
        now = trio.current_time()
        if vacancy.name == taker or vacancy.name not in self.processes:
            return False
        gap = self._gap(vacancy.name, taker)
        is_across = gap.since <= vacancy.at and now <= gap.until + LOOK_SECONDS
        return is_across or (vacancy.was_running and now <= vacancy.at + MEETING_SECONDS)

    def serving(self):
        """Return the shop's processes whose programs have their member."""
        return [
            process
            for process in self.processes.values()
            if process.name != VISITOR and process.cluster is not None
        ]

    def _is_apart(self, one, other):
        return self._site.is_cut(one, other) or not self._site.share_keys(one, other)

    def _gap(self, one, other):
        return self._gaps[frozenset((one, other))]

    @contextmanager
    def _raising_later(self):
        """Keep a broken promise from a job or a handler, whose member would only log it."""
        try:
            yield
        except BrokenPromiseError as error:
            self._broken = error

    async def keep_observing(self):
        while True:
            if self._broken is not None:
                raise self._broken
            self.observe()
            await trio.sleep(LOOK_SECONDS)

    def observe(self):
        now = trio.current_time()
        for one, other in combinations(self._site.hosts, 2):
            if self._is_apart(one, other):
                gap = self._gap(one, other)
                if now > gap.until + MEETING_SECONDS:
                    gap.since = now
                gap.until = now
        for one, other in combinations(self.processes, 2):
            if not (self._site.is_cut(one, other) or self._site.share_keys(one, other)):
                self._keys_clashed_at = now
        for process in self.processes.values():
            self._observe_process(process, now)
        self._observe_meetings()
        self._check_runners()
        check(not self._tracebacks, f"an exception was logged: {self._tracebacks}")

    def _observe_process(self, process, now):
        if self._site.hosts[process.name].unplugs:
            process.linked_since = math.inf
        else:
            process.linked_since = min(process.linked_since, now)
            process.had_link = True
        if now + LOOK_SECONDS >= process.linked_since + PATIENCE:
            process.had_network = True

    def _observe_meetings(self):
        running = [name for name in self._network.running if name in self.processes]
        clusters = {name: self._network.cluster_of(name) for name in running}
        lives = {name: cluster.local.life for name, cluster in clusters.items()}
        for name, cluster in clusters.items():
            process = self.processes[name]
            for member in cluster.members():
                if member.name != name and member.life == lives.get(member.name):
                    check(VISITOR not in (name, member.name), f"{name} lists {member.name}")
                    process.founders |= self.processes[member.name].founders
                    process.had_network = True

    # -- runners --------------------------------------------------------------------------

    async def _run(self, job, function, cluster, *arguments):
        process = self.processes[cluster.local.name]
        self.runs[job].append(process)
        self.counts["runs"] += 1
        with self._raising_later():
            self.observe()
        try:
            await function(cluster, *arguments)
        finally:
            self.runs[job].remove(process)

    def runners(self, job):
        serving = self.serving()
        return [process for process in self.runs[job] if process in serving]

    def _check_runners(self):
        now = trio.current_time()
        excused = {}
        for job in JOBS:
            for one, other in combinations(self.runners(job), 2):
                text = f"{job} has two runners, {one} and {other}"
                excuse = self._excused.get((job, one, other))
                if excuse is None:
                    excuse = self._find_excuse(one, other)
                    check(excuse, text)
                    self.counts[excuse] += 1
                    self._doubled.add(job)
                excused[job, one, other] = excuse
                apart_until = max(self._gap(one.name, other.name).until, self._address_taken_at)
                check(now <= apart_until + MEETING_SECONDS, f"{text}, which could have met")
        self._excused = excused

    def _find_excuse(self, one, other):
        now = trio.current_time()
        gap = self._gap(one.name, other.name)
        if now <= self._address_taken_at + MEETING_SECONDS:
            return Excuse.TOOK_ADDRESS
        if now > gap.until + MEETING_SECONDS:
            return None
        if now >= gap.since + LONGEST_WAIT:
            return Excuse.OUTLASTED
        are_strangers = one.founders.isdisjoint(other.founders)
        if are_strangers and one.had_network and other.had_network:
            return Excuse.FOUNDED_APART
        have_other_keys = not self._site.share_keys(one.name, other.name)
        has_healed = self._keys_clashed_at >= gap.since  # until then, it is an ordinary partition
        if not are_strangers and have_other_keys and has_healed:
            return Excuse.LOCKED_OUT
        if self._address_taken_at >= gap.since:
            return Excuse.TOOK_ADDRESS
        if not are_strangers and self._has_changed_sides(one.name, other.name):
            return Excuse.CHANGED_SIDES
        return None

    def _has_changed_sides(self, runner, successor):
        """Return whether a device of the runner's side has restarted beside the successor."""
        began = self._gap(runner, successor).since
        for process in self.processes.values():
            if process.name in (runner, successor, VISITOR) or process.started_at < began:
                continue
            has_come = self._gap(process.name, successor).until > began
            has_gone = self._gap(process.name, runner).since > began
            if has_come and has_gone and not self._is_apart(process.name, successor):
                return True
        return False

    def note_whole(self):
        """Note that each job has one runner, so that earlier ones excuse no later update."""
        self._doubled.clear()

    def note_install(self, name):
        others = sorted(self._updating - {name})
        with self._raising_later():
            check(not others or "roll_out" in self._doubled, f"{name} is updated beside {others}")
        self._updating.add(name)
        self.counts["installs"] += 1

    # -- prices ---------------------------------------------------------------------------

    def read(self, process):
        """Return the write that a device has for each price."""
        items = process.cluster.shared.items(shop_device.PRICE)
        writes = (self.writes[item.value] for item in items)
        return {write.sku: write for write in writes}

    async def set_price(self, process, sku):
        """Write a price in a device's process, unless it cannot read yet."""
        with suppress(GossipError):
            previous = self.read(process).get(sku)
            write = Write(
                sku,
                process.name,
                trio.current_time(),
                has_right_clock=not self._site.hosts[process.name].clock,
                replaces=set() if previous is None else {previous, *previous.replaces},
            )
            self.writes.append(write)
            await shop_device.set_price(process.cluster, sku, len(self.writes) - 1)
            write.is_confirmed = True
            self.counts["confirmed"] += 1

    def _check_has(self, prices, writes, text):
        for write in writes:
            found = prices.get(write.sku)
            is_kept = found is write or (found is not None and write.may_lose_to(found))
            check(is_kept, f"{text}: it has {found} in place of {write}")

    def check_prices(self):
        """Check a whole cluster, which has every device's store."""
        confirmed = [write for write in self.writes if write.is_confirmed]
        for process in self.serving():
            self._check_has(self.read(process), confirmed, f"{process} has lost a confirmed write")

    def _open(self, add_handlers, cluster, device):
        process = self.processes[cluster.local.name]
        process.cluster = cluster
        self._network.start_soon(process.name, self._read_first, process)
        add_handlers(cluster, device)

    async def _read_first(self, process):
        while True:
            with suppress(PeerUnreachableError):
                prices = self.read(process)
                break
            await trio.sleep(LOOK_SECONDS)
        if self.processes.get(process.name) is not process:
            return
        text = f"the first read of {process} is wrong"
        if process.name == VISITOR:
            check(not prices, "a removed key has read the prices")
            return
        own = [write for write in self.writes if write.is_confirmed and write.name == process.name]
        self._check_has(prices, own, text)
        check(process.had_link or process.name in self._has_read, f"{text}: it has had no link")
        self._has_read.add(process.name)

        # It may have joined any of the witnesses, but one of them must have been there throughout.
        if any(self._has_stayed(witness, process) for witness in process.witnesses):
            known = [set(prices.values()) for prices in process.witnesses.values()]
            common = [write for write in self.writes if all(write in each for each in known)]
            self._check_has(prices, [write for write in common if write.is_confirmed], text)
            self.counts["first reads beside a ready device"] += 1

    def _has_stayed(self, witness, process):
        is_running = self.processes.get(witness.name) is witness
        return is_running and self._gap(witness.name, process.name).until < process.started_at
