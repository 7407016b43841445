"""A cluster of real processes, some of which run the previous release."""

import json
import os
import random
import socket
import threading
from contextlib import suppress
from itertools import cycle, islice
from pathlib import Path

from tests.project.forked_program import ForkedProgram

PROGRAM = Path(__file__).with_name("reporting_member.py")
HOST = "127.0.0.1"
PATIENCE = 60.0
"""Timeout in real seconds for every wait."""


_PORTS = cycle(random.sample(range(10_000, 32_768), 20_000))
"""The ports in turn, because one that a starting process has yet to bind still looks free."""


def lasting_port():
    """Return a free port below the ephemeral range, so that a killed member can bind it again."""
    for port in islice(_PORTS, 100):
        with (
            suppress(OSError),
            socket.socket() as tcp,
            socket.socket(type=socket.SOCK_DGRAM) as udp,
        ):
            tcp.bind((HOST, port))
            udp.bind((HOST, port))
            return port
    raise AssertionError(f"found no free port on {HOST}")


class Life:
    """One process lifetime of a member, and the events that the process has reported.

    Args:
        name: The member's name, which stays the same across restarts.
        number: The sequence number of this process. With the name, it forms the ``id``.
        port: The port to listen on.
        code: The directory that holds the version to run.
        changed: A condition that is notified on each report, and when the process exits.
    """

    def __init__(self, name, number, port, code, changed):
        self.name = name
        self.id = f"{name}#{number}"
        self.port = port
        self.events = []
        self.counted = []
        self.has_ended = False
        self.member_life = 0
        """The ``Member.life`` of this process, or 0 until it has reported."""
        self.failures = []
        """The metadata and the ``life`` of the member in each ``MemberFailed``."""
        self._changed = changed
        packages = (code / "trio_gossip", code / "transports" / "trio_gossip_transports")
        self._runs = [("Runs", str(package.resolve() / "__init__.py")) for package in packages]
        self._process = ForkedProgram(PROGRAM, name, self.id, str(port), code=code)
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def __repr__(self):
        events = ", ".join(f"{event} {about[:40]}" for event, about in self.events)
        return f"\n{self.id} lists {self.counted} and reported: {events}"

    @property
    def is_up(self):
        """Return whether the member is listening. Fail if it runs code other than ``code``."""
        runs = [each for each in self.events if each[0] == "Runs"]
        if len(runs) < len(self._runs):
            return False
        assert runs == self._runs, f"{self.id} runs {runs} instead of {self._runs}"
        return True

    def do(self, *arguments):
        os.write(self._process.stdin.fileno(), f"{' '.join(arguments)}\n".encode())

    def kill(self):
        """Kill the process without a graceful leave, if it is still running."""
        if self._process.returncode is None:
            self._process.kill()
            self.wait()

    def wait(self):
        """Wait until the process has exited and all its output has been read."""
        with self._process:
            self._process.wait(PATIENCE)
            self._reader.join()

    def _read(self):
        for line in self._process.stdout:
            found = json.loads(line)
            with self._changed:
                self.events.append((found["event"], found["about"]))
                self.counted = found["counted"]
                if found["event"] == "Runs":
                    self.member_life = found["life"]
                elif found["event"] == "MemberFailed":
                    self.failures.append((found["about"], found["life"]))
                self._changed.notify_all()
        with self._changed:
            self.has_ended = True
            self._changed.notify_all()


class MixedCluster:
    """A cluster whose members are addressed by name.

    Each member runs the version that its name starts with (``"old-1"``, ``"new-1"``), or the
    version to which it was updated.

    Every wait fails immediately if a member exits unexpectedly, or declares a member failed that
    was not killed. The next :meth:`complete` then restarts all members.

    Args:
        versions: The directory that holds the code of each version.
        size: The number of members per version.
    """

    def __init__(self, versions, size):
        self.names = [f"{version}-{n + 1}" for version in versions for n in range(size)]
        self._versions = versions
        self._updated = {}
        self._lives = []
        self._living = {}
        self._killed = set()
        self._changed = threading.Condition()
        self._is_broken = False

    def close(self):
        """Kill all remaining processes."""
        for life in self._lives:
            life.kill()
        for each in (self._lives, self._living, self._killed):
            each.clear()

    def complete(self):
        """Start every member that is not running, and wait until all members list each other."""
        if self._is_broken:
            self.close()
        self._start([name for name in self.names if name not in self._living])
        self.all_count_each_other()

    def start(self, name):
        """Restart a member on its previous port, and return the ``id`` of the new process."""
        self._start([name])
        return self._living[name].id

    def kill(self, name):
        """Kill a member without a graceful leave, and return the ``id`` of its process."""
        life = self._living.pop(name)
        self._killed.add(life.id)
        life.kill()
        return life.id

    def leave(self, name):
        """Make a member leave and exit, and return the ``id`` of its process."""
        life = self._living.pop(name)
        life.do("leave")
        life.wait()
        return life.id

    def update(self, name, version):
        """Make a member leave, and restart it with another version."""
        self.leave(name)
        self._updated[name] = version
        self.start(name)

    def do(self, name, *arguments):
        """Send a command to a member; see ``reporting_member.py``."""
        self._living[name].do(*arguments)

    def wait_all_report(self, event, about, *, but=""):
        """Wait until every member except ``but`` has reported this event."""
        reporters = [life for name, life in self._living.items() if name != but]
        self._wait(lambda: all((event, about) in life.events for life in reporters))

    def all_count_each_other(self):
        """Wait until every member lists exactly the processes that are running."""
        present = sorted(life.id for life in self._living.values())
        self._wait(lambda: all(life.counted == present for life in self._living.values()))

    def _start(self, names):
        """Start members concurrently. Each joins only through members of another version."""
        for name in names:
            before = [life for life in self._lives if life.name == name]
            port = before[0].port if before else lasting_port()
            code = self._versions[self._version_of(name)]
            life = Life(name, len(before) + 1, port, code, self._changed)
            self._lives.append(life)
            self._living[name] = life
        self._wait(lambda: all(self._living[name].is_up for name in names))
        for name in names:
            version = self._version_of(name)
            of_other_versions = [each for each in self._living if self._version_of(each) != version]
            seeds = of_other_versions or [each for each in self._living if each != name]
            self.do(name, "join", *(f"{HOST}:{self._living[each].port}" for each in seeds))

    def _version_of(self, name):
        return self._updated.get(name, name.partition("-")[0])

    def _wait(self, condition):
        with self._changed:
            self._changed.wait_for(lambda: self._faults() or condition(), PATIENCE)
            faults = self._faults()
            self._is_broken = bool(faults) or not condition()
            assert not self._is_broken, f"{faults or 'the wait timed out'}: {self._lives}"

    def _faults(self):
        ended = [
            f"{life.id} exited unexpectedly" for life in self._living.values() if life.has_ended
        ]
        # The metadata alone does not identify a failed process. If a peer relays a restart without
        # the new life, the failure is reported later, with the successor's metadata.
        ids = {life.member_life: life.id for life in self._lives if life.member_life}
        wrong = [
            f"{life.id} declared {about} failed"
            for life in self._lives
            for about, member_life in life.failures
            if ids.get(member_life, about) not in self._killed
        ]
        return ended + wrong
