"""Log handlers that block, raise or use the member, while its own thread logs.

A relay runs the handlers in a second thread. ``cluster._thread.call`` logs from the member's
thread, and ``cluster.close`` waits until the relay has handled all records.
"""

import logging
import threading
from contextlib import contextmanager
from contextvars import ContextVar

import pytest

from trio_gossip import Config, start_member
from trio_gossip._util import logs

pytestmark = pytest.mark.sockets

logger = logs.get_logger("trio_gossip.test")


@contextmanager
def handling(emit):
    handler = logging.Handler()
    handler.emit = emit
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


@pytest.fixture(autouse=True)
def _patient_flush(monkeypatch):
    monkeypatch.setattr(logs, "FLUSH_SECONDS", 60)  # for a busy machine


@pytest.fixture
def cluster():
    with start_member(bind="127.0.0.1:0", config=Config.lan(name="a", leave_linger=0)) as member:
        yield member.within(60)


def test_a_blocked_handler_does_not_stop_the_member_and_loses_no_record_silently(
    cluster, monkeypatch, caplog
):
    monkeypatch.setattr(logs, "RECORDS_MAX", 3)
    release, seen = threading.Event(), []
    with handling(lambda record: release.wait(60) and seen.append(record.getMessage())):
        for number in range(5):
            cluster._thread.call(logger.warning, "%d", number)
        # The member responds while the handler is still blocked on the first record.
        assert cluster.trouble() is None
        assert seen == []
        release.set()
        cluster.close()
    assert seen == ["0", "1", "2"]
    assert "dropped 2 log records" in caplog.text


def test_a_handler_may_call_the_member(cluster):
    def emit(record):
        cluster.shared.set_text("last", record.getMessage())

    with handling(emit), cluster.shared.changes() as changes:
        cluster._thread.call(logger.warning, "hello")
        assert next(changes).value == b"hello"


def test_a_fast_handler_has_run_before_the_member_goes_on(cluster, monkeypatch):
    monkeypatch.setattr(logs, "WAIT_SECONDS", 60)
    seen = []
    with handling(seen.append):
        # Count in the member's thread, directly after the logging call has returned.
        assert cluster._thread.call(lambda: logger.warning("hello") or len(seen)) == 1
    assert seen[0].threadName == "trio-gossip"


@pytest.mark.parametrize(
    "kind", [ZeroDivisionError, SystemExit], ids=["an ordinary exception", "a BaseException"]
)
def test_a_handler_that_raises_is_reported_and_gets_the_next_record(cluster, capsys, kind):
    def emit(record):
        raise kind(record.getMessage())

    with handling(emit):
        for text in ("first", "second"):
            cluster._thread.call(logger.warning, text)
        cluster.close()
    assert f"{kind.__name__}: second" in capsys.readouterr().err


def test_a_handler_sees_the_context_of_the_record():
    variable, seen = ContextVar("variable"), []
    with handling(lambda _: seen.append(variable.get(None))), logs.relayed_logs():
        variable.set("request")
        logger.warning("hello")
    assert seen == ["request"]


def test_the_last_records_are_handled_before_the_thread_ends(monkeypatch):
    # The logging call does not wait for the handlers, so the end of the block has to.
    monkeypatch.setattr(logs, "WAIT_SECONDS", 0)
    with logs.relayed_logs():
        logger.warning("hello")
        thread = logs._local.relay._thread
    assert not thread.is_alive()


def test_slow_handlers_are_waited_for_only_once_in_each_window(monkeypatch):
    """Every wait times out, so the first record of a window uses up all of ``WAIT_SECONDS``."""
    now, waits = 0, []
    monkeypatch.setattr(logs, "monotonic", lambda: now)
    relay = logs._Relay()
    relay._thread = threading.current_thread()  # the wait below stands in for that thread

    def wait_for(_, seconds):
        nonlocal now
        waits.append(now)
        now += seconds

    monkeypatch.setattr(relay._changed, "wait_for", wait_for)
    for now in (0, 1, 2, logs.WINDOW_SECONDS, logs.WINDOW_SECONDS + 1):  # noqa: B007 - the clock
        relay.put(logging.makeLogRecord({}))
        relay._records.clear()
    assert waits == [0, logs.WINDOW_SECONDS]
