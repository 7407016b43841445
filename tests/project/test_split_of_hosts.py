"""A partition and its healing among real processes with a quorum, DNS names, keys and stores."""

import json
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.cli.processes import run
from tests.compatibility.versions import unpack
from tests.hosts import hosts
from tests.project.files import ROOT
from tests.project.forked_program import ForkedProgram

pytestmark = [pytest.mark.long, pytest.mark.sockets]

HERE = Path(__file__).parent
ADDRESSES = {"one.test": "10.9.0.1", "two.test": "10.9.0.2", "three.test": "10.9.0.3"}
NAME_SERVER = "10.9.0.4"
WITH_RESOLVER = [
    "unshare",
    "--mount",
    "sh",
    "-c",
    'mount --bind "$0" /etc/resolv.conf && exec "$@"',
]
"""Prefix of a command that gets its own ``resolv.conf``, whose path comes first."""


class Site:
    """Three hosts for members, and a fourth with the name server."""

    def __init__(self, folder, stack):
        self._folder = folder
        self._stack = stack
        *for_members, for_names = stack.enter_context(hosts(4, "10.9.0.{}/24"))
        self._hosts = dict(zip(ADDRESSES, for_members, strict=True))

        self._resolver = folder / "resolv.conf"
        self._resolver.write_text(f"nameserver {NAME_SERVER}\noptions timeout:1 attempts:1\n")
        if subprocess.run([*WITH_RESOLVER, self._resolver, "true"], check=False).returncode:
            pytest.skip("this machine does not allow replacing resolv.conf in a mount namespace")
        records = [f"{name}={address}" for name, address in ADDRESSES.items()]
        server = self._python(for_names.prefix, "name_server.py", NAME_SERVER, *records)
        assert server.stdout.readline() == "listening\n"

        self._keyring = folder / "cluster.keys"
        assert run("keygen", "--out", self._keyring).exit_code == 0

    def _python(self, prefix, program, *arguments, code=ROOT):
        process = ForkedProgram(HERE / program, *arguments, code=code, prefix=prefix)
        return self._stack.enter_context(process)

    def start(self, name, host, *, code=ROOT, **settings):
        """Start a member, and return a function that runs a command of ``revoking_member.py``."""
        settings |= {
            "name": name,
            "cluster": "shop",
            "advertise": ADDRESSES[host],
            "join": list(ADDRESSES),
            "keyring": str(self._keyring),
            "store": str(self._folder / f"{host}.db"),
        }
        prefix = [*self._hosts[host].prefix, *WITH_RESOLVER, self._resolver]
        process = self._python(prefix, "revoking_member.py", json.dumps(settings), code=code)

        def do(command):
            print(command, file=process.stdin, flush=True)
            response = process.stdout.readline()
            assert response, f"{name} has exited during {command!r}"
            return json.loads(response)

        assert Path(do("code")).parent == (code / "trio_gossip").resolve()
        return do

    @contextmanager
    def cut_off(self, far):
        """Silently drop all that travels to or from a host, which so loses the name server too."""
        for name, host in self._hosts.items():
            match = 'iifname "eth0"' if name == far else f"ip saddr {ADDRESSES[far]}"
            chain = f"chain input {{ type filter hook input priority 0; {match} drop; }}"
            host.raise_firewall(f"table inet split {{ {chain}; }}")
        yield
        for host in self._hosts.values():
            host.raise_firewall("delete table inet split")


@pytest.fixture
def site(tmp_path):
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def check_split(site, near, far):
    """Cut off ``three.test``, on which the members ``far`` run, and then heal the network."""
    everybody = [*near, *far]
    for do in everybody:
        do(f"wait_members {len(everybody)}")
        assert do("first_read stolen") == [None, None]
    assert near[0]("revoke early") == []
    for do in everybody:
        assert do("first_read early")[0] is True

    with site.cut_off("three.test"):
        assert near[0]("revoke stolen") == []
        assert [do("check stolen") for do in far] == ["unready"] * len(far)
        assert [do("check stolen") for do in near] == ["rejected"] * len(near)
        assert [do("check good") for do in near] == ["accepted"] * len(near)
        for do in near:
            do("wait_shared stolen")  # a flush does not wait for the shared state

        error = far[0]("revoke lost")
        assert "no quorum" in error
        assert "one.test" in error

    for do in far:
        assert do("first_read stolen") == [True, True]
    for do in everybody:
        do(f"wait_members {len(everybody)}")
        do("wait_shared lost")


def test_a_member_of_the_previous_release_is_the_referee(site, tmp_path):
    referee = site.start("referee", "one.test", code=unpack(tmp_path / "old"))
    near = [site.start("b", "two.test", quorum=["one.test"]), referee]
    far = [site.start(name, "three.test", quorum=["one.test"]) for name in ("c", "d")]
    check_split(site, near, far)


def test_members_of_the_previous_release_and_of_today_share_a_quorum(site, tmp_path):
    """Each version needs the other's vote during the split, and both are on the far side."""
    old = unpack(tmp_path / "old")
    quorum = list(ADDRESSES)
    near = [
        site.start("a", "one.test", quorum=quorum),
        site.start("b", "two.test", quorum=quorum, code=old),
    ]
    far = [
        site.start("c", "three.test", quorum=quorum, code=old),
        site.start("d", "three.test", quorum=quorum),
    ]
    check_split(site, near, far)
