"""The programs that tests need beside Python's packages, and the command that installs them.

A test names its programs with the mark ``needs``. `.ci/run` and `make release-check` run this
module before an environment exists, so it imports only the standard library.
"""

import argparse
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[1]
REQUIRE_VARIABLE = "REQUIRE_PROGRAMS"
"""The environment variable that, unless it is empty, makes a missing program a failure."""

BROWSERS = ("chromium", "chromium-browser", "google-chrome", "google-chrome-stable")
INSTALL_SECONDS = 900


@dataclass(frozen=True)
class Program:
    name: str
    is_installed: Callable[[], object]
    tests: str
    """The tests that are skipped without the program."""
    packages: str = ""
    """Debian's packages, if the program is installed from those."""


def on_path(*commands, also_in=None):
    """Return a check that all the commands exist."""

    def check():
        folders = [os.environ["PATH"], also_in] if also_in else [os.environ["PATH"]]
        return all(shutil.which(command, path=os.pathsep.join(folders)) for command in commands)

    return check


def find_browser():
    """Return the path of a browser, or None."""
    return next(filter(None, map(shutil.which, BROWSERS)), None)


def find_pg_ctl():
    """Return the path of the command that controls PostgreSQL, or None."""
    return next(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"), None)


def has_system_venv():
    command = ["sh", "-c", "/usr/bin/python3 -c 'import ensurepip'"]
    return subprocess.run(command, capture_output=True).returncode == 0


def has_memberlist():
    sources = Path("/usr/share/gocode/src/github.com/hashicorp/memberlist")
    return shutil.which("go") and sources.exists()


def has_compose():
    """Look for Docker Compose 2 or later. The first version is another program."""
    command = ["sh", "-c", "docker-compose version --short"]
    version = subprocess.run(command, capture_output=True, text=True).stdout
    return version and not version.startswith("1.")


def has_alertmanager():
    templates = Path("/usr/share/prometheus/alertmanager/default.tmpl")
    return shutil.which("prometheus-alertmanager") and templates.exists()


def has_windows_python():
    return any(ROOT.glob(".venv/windows/*/stamp"))


SYSTEM = (
    Program("Chromium", find_browser, "the tests of web pages", "chromium"),
    Program(
        "iproute2",
        on_path("ip", "unshare", "nsenter"),
        "the tests in namespaces",
        "iproute2 util-linux",
    ),
    Program("nftables", on_path("nft"), "the tests with a firewall", "nftables"),
    Program("OpenSSL", on_path("openssl"), "the tests of the certificates' script", "openssl"),
    Program("PostgreSQL", find_pg_ctl, "the tests of Django's jobs", "postgresql"),
    Program("Redis", on_path("redis-server"), "the comparisons of the adapters", "redis-server"),
    Program("systemd", on_path("systemd-analyze"), "the test of the unit file", "systemd"),
    Program("Python's venv", has_system_venv, "the run on the system's Python", "python3-venv"),
    Program(
        "Wine", on_path("wine64", "ld", also_in="/usr/lib/wine"), "make windows", "wine64 binutils"
    ),
    Program("micromamba", on_path("micromamba"), "make windows and make test-pythons"),
)
"""The programs that the machine provides."""

SLOW_TIER = (
    Program(
        "DHCP",
        on_path("dnsmasq", "udhcpc", also_in="/usr/sbin"),
        "the shop's test on a LAN",
        "dnsmasq-base udhcpc",
    ),
    Program(
        "memberlist",
        has_memberlist,
        "the benchmarks' comparison",
        "golang-go golang-github-hashicorp-memberlist-dev",
    ),
    Program("Valgrind", on_path("valgrind", "vgdb"), "the benchmarks' instructions", "valgrind"),
)
"""The programs that the machine provides, and that CI has no test for."""

PEERS = (
    Program("Alertmanager", has_alertmanager, "its tests in make peers"),
    Program("Compose", has_compose, "its test in make peers"),
    Program("Go counter", on_path("go_counter"), "its tests in make peers"),
    Program("Prometheus", on_path("prometheus", "promtool"), "the tests of the alerts"),
    Program("Serf", on_path("serf"), "its tests in make peers"),
)
"""The programs that tests/peers/install.sh downloads or builds."""

WINDOWS_PYTHON = Program("Windows Python", has_windows_python, "make windows")
"""The interpreter that tests/windows/run.sh downloads."""

BY_NAME = {program.name: program for program in (*SYSTEM, *SLOW_TIER, *PEERS)}


def missing(programs):
    return [program for program in programs if not program.is_installed()]


def run_apt(seconds, *arguments):
    """Run apt-get as root, and return whether it has succeeded. If not, print the cause."""
    command = ["timeout", str(seconds), "apt-get", "-qq", *arguments]
    command = ["env", "DEBIAN_FRONTEND=noninteractive", *command]
    if os.geteuid() != 0:
        command = ["env", "sudo", "-n", *command]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        print(f"apt-get {arguments[0]} failed with status {done.returncode}")
        for line in done.stderr.splitlines()[-3:]:
            print(f"  {line}")
    return done.returncode == 0


def install(programs, archive_seconds):
    """Install the missing programs that Debian has, if its archive responds in time."""
    wanted = [program for program in missing(programs) if program.packages]
    if not wanted or not run_apt(archive_seconds, "update"):
        return
    # One at a time, because apt-get installs nothing if one of its packages is unavailable.
    for program in wanted:
        print(f"installing {program.packages}", flush=True)
        packages = program.packages.split()
        run_apt(INSTALL_SECONDS, "install", "-y", "--no-install-recommends", *packages)


def describe(program):
    packages = f" (Debian: {program.packages})" if program.packages else ""
    return f"  {program.name}{packages}: {program.tests}"


def require(programs):
    """Exit with an error that names the missing programs, if there are any."""
    if absent := missing(programs):
        heading = "A release skips no test. These programs are missing, and could not be installed:"
        sys.exit("\n".join([heading, *map(describe, absent)]))


def list_skipped_in_ci():
    if absent := missing([*SYSTEM, *PEERS, WINDOWS_PYTHON]):
        print("Skipped, because a program is missing:", *map(describe, absent), sep="\n")
    else:
        print("No test was skipped for a missing program.")


def provide_for_release():
    # Somebody waits for the result, so an archive that hangs gets less than a minute.
    install([*SYSTEM, *SLOW_TIER], archive_seconds=45)
    require([*SYSTEM, *SLOW_TIER])


COMMANDS = {
    "install-for-ci": lambda: install(SYSTEM, archive_seconds=300),
    "list-skipped-in-ci": list_skipped_in_ci,
    "provide-for-release": provide_for_release,
    "require-peers": lambda: require(PEERS),
}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", choices=COMMANDS)
    COMMANDS[parser.parse_args().command]()
