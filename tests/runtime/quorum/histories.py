"""Random histories of members with the setting ``quorum``. ``promises.py`` judges them.

A history has three listed hosts, two, or a referee and a second host, each with one or two workers.
It may have an unlisted host too, 5 % loss, and a wall clock that is a little wrong. It begins with
a cold start, and then plays one scene, in which the members write, flush and call each other.

For counts: ``python -m tests.runtime.quorum.histories FIRST COUNT [SCENE [DETECTOR]]``. A count of
1 prints the story.
"""

import gc
import logging
import math
import random
import sys
import time
from collections import Counter
from contextlib import ExitStack, contextmanager, suppress
from itertools import count, permutations, product

import trio

from tests.drivers import driver_of
from tests.runtime.finding.site import until
from tests.runtime.quorum.promises import BLINK, STOPS_WITHIN, Judge, Worker
from trio_gossip import Config, GossipError, open_member
from trio_gossip.testing import GossipNetwork

LAYOUTS = {"referee": (1, 2), "two listed": (2, 2), "three listed": (3, 3)}
"""The number of listed hosts, and of all hosts but the optional unlisted one."""
SCENES = {
    "short_partition": 2,
    "brief_lapse": 1,
    "long_partition": 2,
    "slow_healing": 1,
    "blocked_healing": 1,
    "pause_worker": 2,
    "pause_host": 2,
    "cold_start": 1,
    "restart_host": 2,
    "deploy": 1,
    "move": 1,
    "kill": 1,
    "cut_link": 1,
    "wrong_clock": 1,
    "failed_lookups": 2,
    "reused_address": 1,
    "slow_links": 1,
    "congested_healing": 2,
    "partial_healing": 2,
}
"""The weight of each scene."""
NEED_THREE_LISTED = {"cut_link", "reused_address", "partial_healing"}
TAG = {"role": "web"}
SERVES_WITHIN = {"evidence": 15, "memberlist": 45}
"""For each detector, the seconds within which the side with the quorum serves again, and all do
after a repair. With memberlist's rules, a suspicion that nobody confirms lasts for 24 s.
``History.seconds_to_serve`` derives the bound for a side that cannot fully confirm a suspicion.
"""
LOOKED_UP_WITHIN = 31
"""Seconds within which each member has looked up each listed name."""
PROMPT_ROUND_TRIPS = [0.6, 0.9, 1.2]
"""Seconds after which an ack still counts, although its probe has timed out."""
LATE_ROUND_TRIPS = [1.8, 2.4]
"""Seconds after which an ack must not count."""
MIN_READY = 1.5
"""Seconds between two steps of a deploy with new addresses, in which the names are looked up."""


class History(Judge):
    """One history.

    Attributes:
        hosts: The current address of each DNS name.
        listed: The names of the listed hosts.
        seen: What has happened, for the counts.
    """

    def __init__(self, network, nursery, rng, layout, detector):
        super().__init__()
        self.network = network
        self.nursery = nursery
        self.rng = rng
        self.detector = detector
        self.serves_within = SERVES_WITHIN[detector]
        self.seen = {layout, detector}
        self._numbers = count(1)
        self._addresses = (f"10.0.0.{number}" for number in count(1))

        listed, hosts = LAYOUTS[layout]
        if rng.random() < 0.3:
            self.seen.add("unlisted host")
            hosts += 1
        self.hosts = {}
        for number in range(1, hosts + 1):
            self.assign_address(f"web-{number}")
        self.listed = list(self.hosts)[:listed]
        self.sizes = {name: rng.choice([1, 1, 1, 2]) for name in self.hosts}

    def assign_address(self, name):
        self.hosts[name] = next(self._addresses)
        self.network.add_host(self.hosts[name])
        self.network.set_name(name, self.hosts[name])

    def workers_on(self, *names):
        addresses = [self.hosts[name] for name in names]
        return [each for each in self.workers if each.host in addresses]

    async def expect(self, what, condition):
        if not await until(condition, self.serves_within):
            self.forbid("stuck", f"waited for {what}")

    # -- programs -----------------------------------------------------------------------

    async def serve(self, worker):
        seeds = list(self.hosts)
        async with open_member(
            cluster="shop", join=seeds, quorum=self.listed, tags=TAG, detector=self.detector
        ) as member:
            worker.member = member

            @member.answers_json("check")
            async def check(_):
                self.judge_answer(worker)

            def readiness_changed():
                if self.judge_readiness(worker):
                    self.nursery.start_soon(self.greet, worker)

            driver_of(member).features.readiness.listeners.append(readiness_changed)
            readiness_changed()
            member.add_singleton("mailer", self.run_singleton, worker)
            await self.record_failures(worker)

    async def revoke(self, worker):
        """Write and flush, and return whether all live members have confirmed."""
        key = f"k{next(self._numbers)}"
        try:
            worker.member.shared.set(key, b"1")
            worker.revoked.set(key, b"1")
            named = await worker.revoked.flush(self.rng.choice([1, self.serves_within]))
        except GossipError:
            return False
        if worker in self.workers:
            self.judge_flush(worker, key, named)
        return not named

    async def ask(self, worker):
        """Call an owner or any member, and return whether one has answered."""
        with suppress(GossipError):
            if self.rng.random() < 0.5:
                await worker.member.ask_any_json(TAG, "check", timeout=0.5)
            else:
                await worker.member.ask_owner_json(self.rng.choice("abcdef"), "check", timeout=0.5)
            return True
        return False

    def request(self, worker):
        """Start a revocation and a call in a worker's process. A paused one starts them later."""
        if worker.member is not None and worker in self.workers:
            self.record_state()
            self.network.start_soon(worker.name, self.revoke, worker)
            self.network.start_soon(worker.name, self.ask, worker)

    async def greet(self, worker):
        """Write elsewhere when a worker has just become ready, as the others may not know it."""
        others = [each for each in self.workers if each is not worker and each.is_ready]
        unaware = [each for each in others if not each.knows(worker)]
        if unaware:
            self.note(f"{unaware} do not know {worker}")
        if others:
            self.request(self.rng.choice(unaware or others))

    async def keep_requesting(self):
        while True:
            await trio.sleep(self.rng.choice([0.05, 0.7, 1.5]))
            self.judge_stopped()
            if self.workers:
                self.request(self.rng.choice(self.workers))

    # -- steps --------------------------------------------------------------------------

    def launch(self, name):
        worker = Worker(f"w{next(self._numbers)}", self.hosts[name], lacked_keys=set(self.flushed))
        self.workers.append(worker)
        self.note(f"start {worker}")

        async def main(_):
            await self.serve(worker)

        async def run():
            async with self.network.programs(main, worker.name, host=worker.host):
                await trio.sleep_forever()

        self.nursery.start_soon(run)
        return worker

    async def start(self, name, number):
        new = [self.launch(name) for _ in range(number)]
        await self.expect(f"{new} to be ready", lambda: all(each.is_ready for each in new))

    async def start_all(self):
        """Start the hosts in any order, together or seconds apart."""
        gap = self.rng.choice([0, 0, 0.3, 2])
        for name in self.rng.sample(list(self.hosts), len(self.hosts)):
            for _ in range(self.sizes[name]):
                self.launch(name).is_hit = True
            await trio.sleep(self.rng.uniform(0, gap))
        await self.settle()

    async def stop(self, workers, *, is_crash):
        self.note(f"{'kill' if is_crash else 'stop'} {workers}")
        self.allow_for_absence(workers)
        self.workers = [each for each in self.workers if each not in workers]
        end = self.network.crash if is_crash else self.network.terminate
        async with trio.open_nursery() as nursery:
            for worker in workers:
                nursery.start_soon(end, worker.name)

    def is_quorum(self, workers):
        """Return whether some workers run on more than half of the listed hosts."""
        voting = [name for name in self.listed if set(self.workers_on(name)) & set(workers)]
        return 2 * len(voting) > len(self.listed)

    def allow_for_absence(self, absent):
        """Let all workers be unready if the others are no quorum, and return these then."""
        others = [each for each in self.workers if each not in absent]
        if self.is_quorum(others):
            return []
        self.is_referee_away = True  # each of two listed hosts is one too
        return others

    @contextmanager
    def silencing(self, workers):
        began = trio.current_time()
        for worker in workers:
            worker.silenced = (began, math.inf)
        yield
        self.judge_stopped()
        self.record_state()
        for worker in workers:
            worker.silenced = (began, trio.current_time())

    async def settle(self):
        """Wait until all workers serve and know each other, and the singleton runs."""

        def is_settled():
            names = {each.name for each in self.workers}
            return len(self.runners) == 1 and all(
                worker.is_ready and names <= {each.name for each in worker.member.members()}
                for worker in self.workers
            )

        await self.expect("all to serve", is_settled)

    async def expect_service(self, workers, deadline):
        """Expect a clean flush, an answer and a runner among the workers that have the quorum."""
        worker = self.rng.choice(workers)
        with trio.move_on_at(deadline) as scope:
            while not (
                await self.revoke(worker)
                and await self.ask(worker)
                and {*self.runners} & {*workers}
            ):
                await trio.sleep(0.5)
        self.forbid("stuck", scope.cancelled_caught and f"{worker} does not serve")

    def seconds_to_serve(self, near):
        """Return the bound from a partition until the workers with the quorum serve again.

        They have to declare each of the others failed first. That is slowest for two workers,
        which can give a suspicion only one of its two confirmations. The timeout is the formula
        of ``docs/internals/probes_and_suspicions.md``, and is not taken from the code.
        """
        lacks_confirmation = len(near) == 2 and len(self.workers) > 3
        if self.detector != "evidence" or not lacks_confirmation:
            return self.serves_within
        config = Config.lan(name="any")
        scan = (len(self.workers) - 1) * config.scan_interval  # until the last one is probed
        longest = config.max_factor * config.floor_silent
        timeout = longest - (longest - config.floor_silent) * math.log(2) / math.log(3)
        # The worker that has not begun a suspicion itself may decide that much later.
        return scan + config.probe_interval + timeout + config.min_public

    def draw_groups(self):
        """Return the names of one host, perhaps with the unlisted ones, and those of the rest."""
        names = list(self.hosts)
        apart = {self.rng.choice(names)}
        apart |= {name for name in names if name not in self.listed and self.rng.random() < 0.3}
        if len(apart) == len(names):
            apart.remove(names[-1])
        return [sorted(apart), [name for name in names if name not in apart]]

    async def split(self, seconds, groups=None):
        """Part two groups of hosts, and heal the network. Without a time, wait for service."""
        groups = groups or self.draw_groups()
        sides = [self.workers_on(*group) for group in groups]
        near = [each for side in sides if self.is_quorum(side) for each in side]
        far = [each for each in self.workers if each not in near]
        for worker in far:
            worker.is_hit = True

        self.note(f"part {sides[0]} from {sides[1]}")
        began = trio.current_time()
        addresses = [[self.hosts[name] for name in group] for group in groups]
        with self.network.partition(*addresses), self.silencing(far):
            for side in sides:
                self.request(self.rng.choice(side))
            await trio.sleep(seconds or STOPS_WITHIN)
            self.judge_stopped()
            if seconds is None:
                self.request(self.rng.choice(far))
                if near:
                    await self.expect_service(near, began + self.seconds_to_serve(near))
                await trio.sleep(self.rng.choice([0.1, 0.1, 1, 3, 8]))
        self.note("heal")
        for worker in far:
            worker.is_recovering = True

    @contextmanager
    def failing_lookups(self, names):
        """Take the name server from some hosts, whose resolver may report "no such name"."""
        is_temporary = self.rng.random() < 0.25
        self.note(f"lookups on {names} fail, {is_temporary=}")
        with ExitStack() as stack:
            for source, name in product(names, self.hosts):
                stack.enter_context(
                    self.network.unresolvable(
                        name, temporary=is_temporary, source=self.hosts[source]
                    )
                )
            yield
        self.note("lookups work")

    @contextmanager
    def delaying(self, groups, round_trip):
        """Slow down the links between two groups of hosts."""
        self.note(f"a round trip between {groups} takes {round_trip} s")
        with ExitStack() as stack:
            for pair in product(*groups):
                for source, target in permutations(self.hosts[name] for name in pair):
                    stack.enter_context(
                        self.network.slow(round_trip / 2, source=source, target=target)
                    )
            yield
        self.note("the links are fast")

    async def pause(self, workers):
        seconds = self.rng.choice([0.5, 2, 3.2, 5, 8, 12])
        self.note(f"pause {workers} for {seconds} s")
        outvoted = self.allow_for_absence(workers)
        with ExitStack() as stack:
            for worker in workers:
                worker.is_hit = True
                worker.is_paused = True
                stack.enter_context(self.network.pause(worker.name))
            with self.silencing(workers + outvoted):
                await trio.sleep(seconds)
                for worker in workers:
                    self.request(worker)
        self.note("resume")
        for worker in workers:
            worker.is_paused = False
        await trio.sleep(BLINK)
        self.judge_resumed_runners()

    # -- scenes -------------------------------------------------------------------------

    async def short_partition(self):
        await self.split(self.rng.uniform(0.5, 6))

    async def brief_lapse(self):
        """Heal when the leases have ended but nobody has failed, so that no member rejoins."""
        await self.split(self.rng.uniform(3.2, 3.9))

    async def long_partition(self):
        await self.split(None)

    async def slow_healing(self):
        """Heal a long partition with slow links, so that data arrives later than the lease."""
        await self.split(None)
        with self.network.slow((0.1, 0.22)):
            await self.settle()

    async def blocked_healing(self):
        """Heal a long partition, but let the far side accept no connection for a while."""
        await self.split(None)
        with ExitStack() as stack:
            for host in sorted({each.host for each in self.workers if each.is_hit}):
                stack.enter_context(self.network.firewall(target=host, datagrams=True))
            await trio.sleep(5)

    async def pause_worker(self):
        await self.pause([self.rng.choice(self.workers)])

    async def pause_host(self):
        await self.pause(self.workers_on(self.rng.choice(list(self.hosts))))

    async def cold_start(self):
        await self.stop(self.workers, is_crash=self.rng.random() < 0.5)
        self.forget_data()
        await self.start_all()

    async def restart_host(self):
        """Restart all workers of a listed host, which may be the referee."""
        name = self.rng.choice(self.listed)
        await self.stop(self.workers_on(name), is_crash=self.rng.random() < 0.5)
        await trio.sleep(self.rng.choice([0, 1, 2, 5]))
        await self.start(name, self.sizes[name])

    async def deploy(self):
        has_surge = self.rng.random() < 0.5
        for name in self.hosts:
            for old in self.workers_on(name):
                if has_surge:
                    await self.start(name, 1)
                await self.stop([old], is_crash=False)
                if not has_surge:
                    await self.start(name, 1)

    async def move(self):
        """Deploy as a StatefulSet does: each host comes back under its name at a new address."""
        for name in self.hosts:
            await self.stop(self.workers_on(name), is_crash=False)
            self.network.set_name(name)
            await trio.sleep(self.rng.choice([0, 0.5, 2]))
            self.assign_address(name)
            await self.start(name, self.sizes[name])
            await trio.sleep(MIN_READY)

    async def kill(self):
        """Kill a worker for good, unless the quorum depends on it."""
        spare = [each for each in self.workers if self.is_quorum(set(self.workers) - {each})]
        if not spare:
            await self.restart_host()
            return
        await self.stop([self.rng.choice(spare)], is_crash=True)
        await self.expect_service(self.workers, trio.current_time() + self.serves_within)
        await trio.sleep(STOPS_WITHIN)

    async def cut_link(self):
        """Cut the link between two of three listed hosts, in one direction or both."""
        one, other = (self.hosts[name] for name in self.rng.sample(self.listed, 2))
        self.note(f"cut {one} from {other}")
        with ExitStack() as stack:
            stack.enter_context(self.network.cut(one, other))
            if self.rng.random() < 0.7:
                stack.enter_context(self.network.cut(other, one))
            await trio.sleep(self.rng.choice([4, 8, 12]))
        self.note("repair")

    async def wrong_clock(self):
        """Step a wall clock by hours during a partition, which must not move any lease."""
        host = self.rng.choice(list(self.hosts.values()))

        async def step():
            await trio.sleep(1)
            self.note(f"step the clock of {host}")
            self.network.set_clock(host, self.rng.choice([-7200, 7200]))
            await trio.sleep(3)
            self.network.set_clock(host, 0)

        self.nursery.start_soon(step)
        await self.split(5)

    async def failed_lookups(self):
        """Take DNS from one host or all, which must stop nobody, and perhaps split them too."""
        names = list(self.hosts)
        with self.failing_lookups(self.rng.choice([names, [self.rng.choice(names)]])):
            await trio.sleep(LOOKED_UP_WITHIN + STOPS_WITHIN)
            if self.rng.random() < 0.5:
                await self.split(None)
                await self.settle()

    async def reused_address(self):
        """Give a listed host's address to a pod, which must not vote for it in a later split."""
        removed, far, _ = self.rng.sample(self.listed, 3)
        await self.stop(self.workers_on(removed), is_crash=False)
        self.hosts["pod"] = self.hosts[removed]
        self.network.set_name("pod", self.hosts["pod"])
        await self.start("pod", 1)
        await trio.sleep(MIN_READY)
        # Caches have kept the name until now, so its address responds when it is deleted.
        self.note(f"delete {removed}")
        self.network.set_name(removed)
        await trio.sleep(LOOKED_UP_WITHIN)

        apart = [far, "pod"]
        with self.failing_lookups(apart):
            self.assign_address(removed)
            await self.start(removed, 1)
            await trio.sleep(MIN_READY)
            await self.split(None, [apart, [name for name in self.hosts if name not in apart]])

    async def slow_links(self):
        """Delay the acks of one host, which must stop nobody, and perhaps cut those links then."""
        groups = self.draw_groups()
        with self.delaying(groups, self.rng.choice(PROMPT_ROUND_TRIPS)):
            await trio.sleep(self.rng.uniform(6, 12))
            if self.rng.random() < 0.5:
                await self.split(None, groups)

    async def congested_healing(self):
        """Heal a long partition with links so slow that probes time out."""
        groups = self.draw_groups()
        await self.split(None, groups)
        round_trip = self.rng.choice(PROMPT_ROUND_TRIPS + LATE_ROUND_TRIPS)
        with self.delaying(groups, round_trip):
            if round_trip in LATE_ROUND_TRIPS:
                with self.silencing([worker for worker in self.workers if worker.is_hit]):
                    await trio.sleep(20)
            else:
                await trio.sleep(20)

    async def partial_healing(self):
        """Heal a long partition, except for the link between two of three listed hosts."""
        far, near = self.rng.sample(self.listed, 2)
        await self.split(None, [[far], [name for name in self.hosts if name != far]])
        self.note(f"{far} stays cut from {near}")
        with self.network.partition(self.hosts[far], self.hosts[near]):
            await trio.sleep(15)
        self.note("repair")

    async def play(self, scene):
        self.note(f"{self.sizes}, of which {self.listed} are listed")
        if self.rng.random() < 0.3:
            self.note("5 % loss")
            self.seen.add("loss")
            self.network.set_faults(latency=(0.0005, 0.02), loss=0.05)
        if self.rng.random() < 0.2:
            self.seen.add("skewed clock")
            self.network.set_clock(
                self.rng.choice([*self.hosts.values()]), self.rng.uniform(-20, 20)
            )
        await self.start_all()
        await self.revoke(self.rng.choice(self.workers))
        await trio.sleep(self.rng.uniform(0.2, 1))
        for worker in self.workers:
            worker.is_hit = False

        self.note(scene)
        self.seen.add(scene)
        self.nursery.start_soon(self.keep_requesting)
        await getattr(self, scene)()
        await self.settle()
        await trio.sleep(1)
        await self.settle()
        await self.expect_service(self.workers, trio.current_time() + self.serves_within)
        self.workers = []  # they become unready as they stop


def play(seed, scene=None, layout=None, detector=None, kind=History):
    """Play one history, and return it. The seed chooses whatever is not given."""
    network = GossipNetwork(seed)
    rng = random.Random(seed)
    # Both are drawn in any case, so that naming them does not change a history.
    [drawn_scene] = rng.choices(list(SCENES), SCENES.values())
    [drawn_layout] = rng.choices(list(LAYOUTS), [4, 1, 5])
    scene = scene or drawn_scene
    layout = "three listed" if scene in NEED_THREE_LISTED else layout or drawn_layout
    detector = detector or ("memberlist" if seed % 3 == 1 else "evidence")

    async def main():
        async with trio.open_nursery() as nursery:
            history = kind(network, nursery, rng, layout, detector)
            await history.play(scene)
            nursery.cancel_scope.cancel()
        return history

    return network.run(main)


def main(first, number, scene=None, detector=None):
    """Play some seeds, print each broken promise and the counts, and return whether any broke."""
    logging.getLogger().addHandler(logging.NullHandler())
    gc.freeze()  # as in the test suite, the collector leaves the modules alone
    gc.set_threshold(10_000)
    outcomes, seen, excused, checked = Counter(), Counter(), Counter(), Counter()
    began = time.process_time()
    for played, seed in enumerate(range(first, first + number), 1):
        try:
            history = play(seed, scene, detector=detector)
        except Exception as error:
            error.add_note(f"in the history with seed {seed}")
            raise
        outcomes.update(history.broken or ["kept"])
        seen.update(history.seen)
        excused.update(excuse.name for excuse in history.excused)
        checked.update(history.checked)
        if history.broken:
            cause = next(line for line in history.story if "BROKEN" in line)
            print(f"seed {seed}:", sorted(history.seen), cause, flush=True)
        if number == 1:
            print(*history.story, sep="\n")
        if played % 25 == 0 or played == number:
            cost = f"{(time.process_time() - began) / played:.2f} s of CPU"
            print(f"{played} histories of {cost}: {dict(outcomes)}, with {dict(seen)}")
            print(
                f"histories with exceptions: {dict(excused)}; judged: {dict(checked)}", flush=True
            )
    return outcomes["kept"] < number


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2]), *sys.argv[3:]))
