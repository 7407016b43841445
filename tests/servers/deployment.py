"""Hosts that run ``ordinary_worker.py``, and a real Prometheus that watches them."""

import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from tests.cli.processes import run
from tests.compatibility.versions import importing_from
from tests.hosts import hosts
from tests.peers.promtool import RULES

PROGRAM = Path(__file__).with_name("ordinary_worker.py")
HOSTS = (1, 2, 3, 4)
LASTING_HOSTS = HOSTS[:3]
"""The hosts that scaling leaves in place, and which are therefore the seeds."""
TOKEN = "the-token-of-this-test-0123456789"
PATIENCE = 120.0

DROP_FROM = (
    "table ip split { chain input { type filter hook input priority 0; ip saddr { %s } drop; }; }"
)
"""A firewall that drops packets as they arrive. A rule for outgoing ones would tell the sender."""


def address_of(host):
    return f"10.9.0.{host}"


@dataclass
class Worker:
    name: str
    host: int
    library: str
    process: subprocess.Popen
    reports: dict[str, list] = field(default_factory=lambda: defaultdict(list))


class Prometheus:
    """A server with the manual's alerts and scrape interval, on a host of its own."""

    def __init__(self, host, folder, stack):
        self._host = host
        self._targets = folder / "targets.json"
        self.scrape([])
        job = {
            "job_name": "gossip",
            "authorization": {"credentials": TOKEN},
            "file_sd_configs": [{"files": [str(self._targets)]}],
        }
        recipe = yaml.safe_load(RULES.with_name("prometheus.yaml").read_text())
        config = folder / "prometheus.yaml"
        own_parts = {"rule_files": [str(RULES)], "scrape_configs": [job]}
        config.write_text(yaml.safe_dump(recipe | own_parts))
        command = ["prometheus", f"--config.file={config}", f"--storage.tsdb.path={folder}/series"]
        server = stack.enter_context(subprocess.Popen([*host.prefix, *command, "--log.level=warn"]))
        stack.callback(server.kill)

    def scrape(self, numbers):
        """Replace the list of the hosts that are scraped."""
        draft = self._targets.with_suffix(".new")
        draft.write_text(json.dumps([{"targets": [f"{address_of(it)}:7980" for it in numbers]}]))
        draft.replace(self._targets)

    def label_values(self, selector, label):
        """Return the values that a label has ever had in the selected series."""
        query = ["query", "--format=json", "instant", "http://127.0.0.1:9090"]
        command = [*self._host.prefix, "promtool", *query, f"count_over_time({selector}[7d])"]
        output = subprocess.run(command, capture_output=True, check=True, timeout=PATIENCE).stdout
        return {series["metric"][label] for series in json.loads(output)}

    def alerts(self):
        """Return the names of the alerts that have ever fired."""
        return self.label_values('ALERTS{alertstate="firing"}', "alertname")

    def members(self):
        """Return the names of the members that have ever been scraped."""
        return self.label_values("trio_gossip_member_info", "member")

    def wait_until(self, condition):
        deadline = time.monotonic() + PATIENCE
        while not condition():
            assert time.monotonic() < deadline, f"Prometheus has only these alerts: {self.alerts()}"
            time.sleep(1)  # only an Alertmanager is told of news


class Deployment:
    """Workers on several hosts. Those of one host share its key file, store and HTTP port."""

    def __init__(self, folder, stack):
        self.started = []
        self.running = []
        self._folder = folder
        self._stack = stack
        self._changed = threading.Condition()
        *for_workers, for_prometheus = stack.enter_context(hosts(len(HOSTS) + 1, "10.9.0.{}/24"))
        self._hosts = dict(zip(HOSTS, for_workers, strict=True))
        self.prometheus = Prometheus(for_prometheus, folder, stack)

        for host in HOSTS:
            self._folder_of(host).mkdir()
        self._keys = self._folder_of(HOSTS[0]) / "cluster.keys"
        assert run("keygen", "--out", self._keys).exit_code == 0

    def _folder_of(self, host):
        return self._folder / f"host{host}"

    def start(self, places, code, release):
        """Start a worker for each pair of a host and a library, and wait until all work."""
        for host, library in places:
            is_new_host = all(worker.host != host for worker in self.running)
            if is_new_host and host != HOSTS[0]:
                shutil.copy(self._keys, self._folder_of(host))
            self._launch(host, library, code, release)
        self.wait_until_all_see(len(self.running))

    def _launch(self, host, library, code, release):
        name = f"{library}-{len(self.started)}"
        arguments = [PROGRAM, name, library, str(release), *map(address_of, LASTING_HOSTS)]
        process = subprocess.Popen(
            [*self._hosts[host].prefix, sys.executable, *arguments],
            cwd=self._folder_of(host),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=os.environ | importing_from(code) | {"TRIO_GOSSIP_HTTP_TOKEN": TOKEN},
        )
        self._stack.enter_context(process)
        worker = Worker(name, host, library, process)
        reader = threading.Thread(target=self._read, args=(worker,))
        reader.start()
        self._stack.callback(reader.join)
        self._stack.callback(process.kill)
        self.started.append(worker)
        self.running.append(worker)
        self.prometheus.scrape({worker.host for worker in self.running})

    def stop(self, workers):
        """Send SIGTERM to all the workers at once, and wait until they have left."""
        for worker in workers:
            worker.process.terminate()
            self.running.remove(worker)
        self.prometheus.scrape({worker.host for worker in self.running})
        for worker in workers:
            assert worker.process.wait(PATIENCE) == -signal.SIGTERM, worker.name
            worker.process.stdin.close()
        self.wait_until_all_see(len(self.running))

    def command(self, workers, line):
        """Give each of the workers a command, and wait until all have carried it out."""
        for worker in workers:
            worker.reports["obeyed"].clear()
            worker.process.stdin.write(f"{line}\n".encode())
            worker.process.stdin.flush()
        self.wait_until(lambda: all(worker.reports["obeyed"] for worker in workers))

    @contextmanager
    def split(self, side):
        """Drop all packets between these hosts and the other workers' hosts."""
        other_side = [host for host in HOSTS if host not in side]
        for number, host in self._hosts.items():
            silenced = ", ".join(map(address_of, other_side if number in side else side))
            host.raise_firewall(DROP_FROM % silenced)
        yield
        for host in self._hosts.values():
            host.raise_firewall("delete table ip split")

    def all(self, event):
        return [value for worker in self.started for value in worker.reports[event]]

    def wait_until_all_see(self, members):
        self.wait_until(lambda: all(it.reports["members"][-1:] == [members] for it in self.running))

    def wait_until(self, condition):
        with self._changed:
            is_met = self._changed.wait_for(condition, PATIENCE)
        assert is_met, {worker.name: worker.reports["warning"] for worker in self.running}

    def _read(self, worker):
        for line in worker.process.stdout:
            event, value = json.loads(line)
            with self._changed:
                worker.reports[event].append(value)
                self._changed.notify_all()


@contextmanager
def deployment(folder):
    with ExitStack() as stack:
        yield Deployment(folder, stack)
