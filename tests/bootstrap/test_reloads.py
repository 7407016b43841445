"""Two applications share three hosts, while their workers start, die and reload at random.

The hosts are network namespaces, and the workers are processes with the default address and ports.
"""

import json
import os
import random
import signal
import subprocess
import sys
import threading
from collections import Counter
from contextlib import contextmanager
from itertools import count
from pathlib import Path

import pytest

from tests.compatibility.versions import importing_from, unpack
from tests.hosts import hosts
from tests.project.files import ROOT
from tests.tiers import last_in_ci
from trio_gossip_transports import Key, Keyring

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PROGRAM = Path(__file__).with_name("host_program.py")
SEEDS = ["10.9.0.1", "10.9.0.2"]
APPLICATIONS = ("shop", "blog")
PATIENCE = 60.0
"""Timeout in real seconds for every wait."""


class Site:
    """The hosts, and what their workers have reported."""

    def __init__(self, namespaces, versions, folder, *, with_keys):
        self.workers = {}
        """The host and the application of each running worker, by name."""
        self.views, self.pids, self.warnings, self.faults = {}, {}, [], []
        self._changed, self._numbers, self._keys = threading.Condition(), count(), {}
        self._programs, self._readers = {}, []
        self._namespaces = [f"/proc/{each.keeper.pid}/ns/net" for each in namespaces]
        for application in APPLICATIONS if with_keys else ():
            self._keys[application] = str(folder / f"{application}.keys")
            Keyring([Key.generate()]).save(self._keys[application])
        for version, code in versions.items():
            program = self._programs[version] = subprocess.Popen(
                [*namespaces[0].prefix, sys.executable, str(PROGRAM)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=os.environ | importing_from(code) | {"PYTEST_GOSSIP_RUN": ""},
            )
            self._readers.append(threading.Thread(target=self._read, args=[program]))
            self._readers[-1].start()

    def _read(self, program):
        for line in program.stdout:
            found = json.loads(line)
            name = found["name"]
            with self._changed:
                self.pids[name] = found["pid"]
                if "members" in found:
                    self.views[name] = found["members"]
                    if {each.partition("-")[0] for each in found["members"]} != {name[:4]}:
                        self.faults.append(f"the applications have mixed: {found}")
                elif "warning" in found:
                    self.warnings.append((name, found["warning"]))
                else:
                    self.faults.append(f"a worker has raised: {found}")
                self._changed.notify_all()

    def close(self):
        for program in self._programs.values():
            program.stdin.close()
        for program, reader in zip(self._programs.values(), self._readers, strict=True):
            program.wait(PATIENCE)
            reader.join()
            program.stdout.close()

    def of(self, application, host=None):
        found = self.workers.items()
        return [name for name, (h, a) in found if a == application and host in (None, h)]

    def start(self, application, host, number=1, *, version="new", join=SEEDS):
        names = [f"{application}-{next(self._numbers)}" for _ in range(number)]
        for name in names:
            self.workers[name] = host, application
            options = {"name": name, "cluster": application, "join": join}
            if application in self._keys:
                options["keyring"] = self._keys[application]
            else:
                options["plain"] = True
            line = json.dumps([self._namespaces[host], options]) + "\n"
            os.write(self._programs[version].stdin.fileno(), line.encode())
        self._wait(lambda: all(name in self.views for name in names))
        return names

    def stop(self, names, how=signal.SIGTERM):
        for name in names:
            del self.workers[name]
            os.kill(self.pids[name], how)

    def wait_whole(self):
        """Wait until the workers of each application that has a seed know each other."""
        whole = [a for a in APPLICATIONS if self.of(a, 0) or self.of(a, 1)]
        groups = [self.of(a) if a in whole else self.of(a, 2) for a in APPLICATIONS]
        self._wait(
            lambda: all({*group} <= {*self.views[name]} for group in groups for name in group)
        )

    def _wait(self, condition):
        with self._changed:
            is_met = self._changed.wait_for(lambda: self.faults or condition(), PATIENCE)
            sizes = {name: len(self.views.get(name, ())) for name in self.workers}
            assert is_met, f"the workers list {sizes} members, and logged {self.warnings[-20:]}"
            assert self.faults == []


@contextmanager
def site(folder, versions=None, *, with_keys=False):
    with hosts(3, "10.9.0.{}/24") as namespaces:
        made = Site(namespaces, versions or {"new": ROOT}, folder, with_keys=with_keys)
        try:
            yield made
        finally:
            made.close()


def play_step(running, rng):
    application, host = rng.choice(APPLICATIONS), rng.randrange(3)
    present = running.of(application, host)
    step = rng.choice(["kill", "kill all", "reload", "reload", "start"]) if present else "start"
    if step == "start":
        running.start(application, host, rng.randint(1, 3) if len(present) < 3 else 1)
    elif step == "reload":
        running.start(application, host, len(present))
        running.stop(present)
    else:
        running.stop(present if step == "kill all" else [rng.choice(present)], signal.SIGKILL)


@pytest.mark.history(2)
def test_each_application_is_one_cluster_after_every_step(tmp_path, gossip_seed):
    rng = random.Random(gossip_seed)
    with_keys = gossip_seed % 2 == 1
    with site(tmp_path, with_keys=with_keys) as running:
        for _ in range(25):
            play_step(running, rng)
            running.wait_whole()
        # A port that changes hands gets the gossip for its previous owner for a moment.
        assert max(Counter(running.warnings).values(), default=0) <= 2
        assert not [text for _, text in running.warnings if "not ready" in text or "split" in text]


@pytest.mark.parametrize("with_keys", last_in_ci([False, True]))
def test_old_and_new_members_find_each_other_wherever_two_old_ones_do(tmp_path, with_keys):
    versions = {"new": ROOT, "old": unpack(tmp_path / "old")}
    with site(tmp_path, versions, with_keys=with_keys) as running:
        for first, second in (("old", "new"), ("new", "old")):
            for seed_is_late in (False, True):
                steps = [(0, first, []), (2, second, SEEDS)][:: -1 if seed_is_late else 1]
                for host, version, join in [*steps, (0, second, []), (2, first, [])]:
                    running.start("shop", host, version=version, join=join)
                running.wait_whole()
                ended = running.of("shop")
                running.stop(ended, signal.SIGKILL)
        running.start("blog", 0, version="old", join=[])
        running.start("shop", 0)
        running.start("shop", 1)
        running.wait_whole()
