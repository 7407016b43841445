"""The raising of the limit of open files, on a system whose limits the test sets."""

import logging

import pytest

from tests.transports.sockets.helpers import connect, pretend_platform
from trio_gossip._util.throttle import LogThrottle
from trio_gossip_transports._sockets import open_files
from trio_gossip_transports._sockets.open_files import keep_files_available

UNLIMITED = -1


class Limits:
    """A stand-in for the module ``resource``. Like macOS, it may have a ceiling of its own."""

    RLIMIT_NOFILE = 7
    RLIM_INFINITY = UNLIMITED

    def __init__(self, soft, hard, ceiling):
        self.current = soft, hard
        self._ceiling = ceiling

    def getrlimit(self, _):
        return self.current

    def setrlimit(self, _, wanted):
        if wanted[0] > self._ceiling:
            raise ValueError("current limit exceeds maximum limit")
        self.current = wanted


@pytest.fixture
def limit_to(monkeypatch):
    def configure(soft, hard, ceiling=10_000):
        limits = Limits(soft, hard, ceiling)
        monkeypatch.setattr(open_files, "resource", limits)
        monkeypatch.setattr(open_files, "_throttle", LogThrottle(3600.0))
        return limits

    return configure


@pytest.mark.parametrize(
    ("soft", "hard", "descriptor", "raised_to"),
    [
        (100, 1000, 49, 100),
        (100, 1000, 50, 200),
        (100, 1000, 99, 200),
        (100, 101, 50, 101),
        (100, UNLIMITED, 50, 200),
        (100, 100, 74, 100),
        (UNLIMITED, UNLIMITED, 5000, UNLIMITED),
    ],
)
def test_the_soft_limit_is_doubled_once_half_of_it_is_used(
    limit_to, caplog, soft, hard, descriptor, raised_to
):
    caplog.set_level(logging.INFO)
    limits = limit_to(soft, hard)
    keep_files_available(descriptor)
    assert limits.current == (raised_to, hard)
    logged = f"raised the limit of open files from {soft} to {raised_to}"
    assert caplog.messages == ([] if raised_to == soft else [logged])


@pytest.mark.parametrize("hard", [100, 1000])
def test_a_limit_that_cannot_be_raised_gets_one_warning_at_three_quarters(limit_to, caplog, hard):
    limit_to(100, hard, ceiling=100)
    for descriptor in (74, 75, 76):
        keep_files_available(descriptor)
    [message] = caplog.messages
    assert "has 76 of at most 100 files open" in message


def test_windows_has_no_limit_to_raise(limit_to, monkeypatch):
    limits = limit_to(100, 1000)
    pretend_platform(monkeypatch, open_files, "win32")
    keep_files_available(99)
    assert limits.current == (100, 1000)


async def test_both_dialling_and_accepting_raise_the_limit(limit_to, here):
    limits = limit_to(1, 1000)
    for stream in await connect(here, here):
        await stream.aclose()
    assert limits.current == (4, 1000)
