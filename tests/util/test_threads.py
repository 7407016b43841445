"""The library's threads, which must not inherit the context of whoever starts them."""

import logging
import threading
from contextvars import ContextVar, copy_context

import pytest

from trio_gossip import start_member
from trio_gossip._util.logs import get_logger, relayed_logs
from trio_gossip.contrib._losses import Losses

REQUEST = ContextVar("request")


@pytest.fixture
def inherited(monkeypatch):
    """Return the request that each new thread, by name, would inherit on free-threaded Python."""
    inherited = {}
    start = threading.Thread.start

    def record_and_start(thread):
        inherited[thread.name] = copy_context().get(REQUEST)
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", record_and_start)
    token = REQUEST.set("alice")
    yield inherited
    REQUEST.reset(token)


@pytest.mark.sockets
def test_a_member_does_not_keep_the_request_that_started_it(inherited):
    with start_member("a", "127.0.0.1:0", leave_linger=0) as cluster:
        assert cluster._thread.call(REQUEST.get, None) is None
    assert inherited["trio-gossip"] is None
    assert REQUEST.get() == "alice"


def test_the_threads_that_log_do_not_keep_the_request_of_their_first_record(inherited):
    with relayed_logs():
        get_logger("trio_gossip.driver").log(logging.CRITICAL, "first")
    Losses().record("gaps", "a warning")
    assert list(inherited.values()) == [None, None]
