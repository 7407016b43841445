"""Timeouts for every test in this folder, and a resolver that prevents DNS queries."""

import signal
import socket
from functools import partial
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from tests.clocks import late_clock

pytest.register_assert_rewrite("trio_gossip.testing.contract")

HERE = Path(__file__).parent

REAL_SECONDS_MAX = 30.0
"""Timeout for a test on real sockets. The slowest test takes about two seconds."""

VIRTUAL_SECONDS_MAX = 100_000.0
"""Timeout for a test on an autojump clock. It exceeds every deliberate wait and costs no time."""

ALARM_SECONDS = 60
"""Timeout for hangs that trio cannot interrupt, such as a busy loop or a stopped clock."""


class LocalhostResolver(trio.abc.HostnameResolver):
    """A resolver for the local host only. IP literals never reach it."""

    async def getaddrinfo(self, host, port, *kind, **options):
        await trio.lowlevel.checkpoint()
        if host != b"localhost":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return socket.getaddrinfo("127.0.0.1", port, *kind, **options)

    async def getnameinfo(self, sockaddr, flags):
        raise AssertionError("unexpected reverse DNS lookup")


def run_bounded(function, *, clock, instruments, jumps):
    """Run a test and its fixtures as pytest-trio does, but with a timeout."""
    clock = clock or (late_clock(autojump_threshold=0) if jumps else None)
    limit = VIRTUAL_SECONDS_MAX if isinstance(clock, MockClock) else REAL_SECONDS_MAX

    async def main():
        trio.socket.set_custom_hostname_resolver(LocalhostResolver())
        with trio.fail_after(limit):
            await function()

    trio.run(main, clock=clock, instruments=instruments)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """Replace the runner for the tests in this folder.

    pytest-trio's own mark already names a runner, so this mark must come first. pytest-trio only
    finds a clock among a test's arguments; this runner also honours
    ``usefixtures("autojump_clock")``, including for a whole file.
    """
    for item in items:
        if HERE in item.path.parents and item.get_closest_marker("trio") is not None:
            run = partial(run_bounded, jumps="autojump_clock" in item.fixturenames)
            item.add_marker(pytest.mark.trio(run=run), append=False)


@pytest.fixture(autouse=True)
def alarm():
    """Interrupt a hung test with ``SIGALRM``, on systems that have it."""
    if not hasattr(signal, "SIGALRM"):
        yield
        return

    def ring(number, frame):
        raise TimeoutError(f"the test was still running after {ALARM_SECONDS} seconds")

    before = signal.signal(signal.SIGALRM, ring)
    signal.alarm(ALARM_SECONDS)
    try:
        yield
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, before)
