"""The manual's read-through cache in real processes, each on its own host."""

import json
import signal
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.hosts import hosts
from tests.project.forked_program import ForkedProgram

pytestmark = [pytest.mark.long, pytest.mark.sockets]

ADDRESSES = {"a": "10.9.0.1", "b": "10.9.0.2", "c": "10.9.0.3"}
KEYS = [f"image-{number}" for number in range(60)]
PROGRAM = Path(__file__).with_name("caching_member.py")


class Site:
    """Three hosts, each with one process of ``caching_member.py``."""

    def __init__(self, log, stack):
        self._log = log
        self._stack = stack
        self._processes = {}
        self.hosts = dict(
            zip(ADDRESSES, stack.enter_context(hosts(3, "10.9.0.{}/24")), strict=True)
        )

    def start(self, name):
        arguments = [self._log, name, ADDRESSES[name], *ADDRESSES.values()]
        process = ForkedProgram(PROGRAM, *arguments, prefix=self.hosts[name].prefix)
        self._processes[name] = self._stack.enter_context(process)

    def terminate(self, name):
        self._processes[name].send_signal(signal.SIGTERM)

    def has_ended(self, name):
        return self._processes[name].poll() is not None

    def do(self, **commands):
        """Have members run a command each, all at once, and return their responses."""
        for name, words in commands.items():
            print(*words, file=self._processes[name].stdin, flush=True)
        return [json.loads(self._processes[name].stdout.readline()) for name in commands]

    def wait_for_all(self):
        self.do(**dict.fromkeys(ADDRESSES, ("wait_serving", 3)))

    def read_everywhere(self):
        return self.do(**dict.fromkeys(ADDRESSES, ("read", *KEYS)))

    def computed(self):
        return Counter(self._log.read_text().split())


@pytest.fixture
def site(tmp_path):
    with ExitStack() as stack:
        site = Site(tmp_path / "computed", stack)
        for name in ADDRESSES:
            site.start(name)
        site.wait_for_all()
        yield site


def test_neither_a_hundred_callers_nor_a_rolling_deploy_recompute_a_key(site):
    reads = ["read"] + ["cold"] * 33
    assert site.do(a=reads, b=reads, c=[*reads, "cold"]) == [33, 33, 34]
    assert site.computed() == {"cold": 1}

    assert site.read_everywhere() == [len(KEYS)] * 3
    for name, reader in zip(ADDRESSES, "bca", strict=True):
        site.terminate(name)
        while not site.has_ended(name):
            assert site.do(**{reader: ["read", *KEYS]}) == [len(KEYS)]
        site.start(name)
        site.wait_for_all()
        assert site.read_everywhere() == [len(KEYS)] * 3
    assert site.computed() == Counter(["cold", *KEYS])


@pytest.mark.slow
def test_a_cut_link_fails_no_read(site):
    assert site.read_everywhere() == [len(KEYS)] * 3
    for name, other in ("ab", "ba"):
        chain = f"type filter hook input priority 0; ip saddr {ADDRESSES[other]} drop;"
        site.hosts[name].raise_firewall(f"table inet cut {{ chain input {{ {chain} }}; }}")
    for _ in range(3):
        assert site.read_everywhere() == [len(KEYS)] * 3
    assert max(site.computed().values()) <= 2
