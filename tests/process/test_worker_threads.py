"""A plain handler can use ``trio.from_thread``, as a thread of ``trio.to_thread`` can."""

import threading
from queue import SimpleQueue

import pytest
import trio

from trio_gossip import AnswerError, CallTimeoutError, start_member
from trio_gossip._process import worker_threads
from trio_gossip._process.worker_threads import LinkToRun

pytestmark = pytest.mark.sockets

PATIENCE = 30


@pytest.fixture
def member():
    with start_member("a", "127.0.0.1:0", leave_linger=0) as member:
        yield member


def reach_the_loop(_question):
    trio.from_thread.check_cancelled()
    trio.from_thread.run(trio.sleep, 0)
    return b"%d" % trio.from_thread.run_sync(trio.lowlevel.in_trio_run)


def test_a_plain_handler_reaches_the_members_loop(member):
    member.answers("reach")(reach_the_loop)
    assert member.ask("a", "reach", timeout=PATIENCE) == b"1"


@pytest.mark.long
@pytest.mark.parametrize("expected", [trio.Cancelled, RuntimeError])
def test_a_handler_notices_that_its_caller_has_given_up(member, monkeypatch, expected):
    if expected is RuntimeError:  # as on a version of trio without that private name
        monkeypatch.setattr(worker_threads, "trio", TrioWithoutCreate)
    errors = SimpleQueue()

    @member.answers("poll")
    def poll(_question):
        try:
            for _ in range(100 * PATIENCE):
                trio.from_thread.check_cancelled()
                threading.Event().wait(0.01)
        except BaseException as error:
            errors.put(type(error))
            raise

    member.answers("reach")(reach_the_loop)
    assert member.ask("a", "reach", timeout=PATIENCE) == b"1"  # so the next call starts in time
    with pytest.raises(CallTimeoutError):
        member.ask("a", "poll", timeout=1)
    assert errors.get(timeout=PATIENCE) is expected
    assert member.ask("a", "reach", timeout=PATIENCE) == b"1"  # the next call is not cancelled


class TrioWithoutCreate:
    lowlevel = trio.lowlevel
    Cancelled = object


def test_handlers_still_run_if_trio_lacks_the_private_object(member, monkeypatch):
    monkeypatch.setattr(worker_threads, "_PARENT_TASK_DATA", None)
    member.answers("echo")(lambda question: question.payload)
    member.answers("reach")(reach_the_loop)
    assert member.ask("a", "echo", b"1", timeout=PATIENCE) == b"1"
    with pytest.raises(AnswerError, match="wasn't created by Trio"):
        member.ask("a", "reach", timeout=PATIENCE)


def test_a_detached_thread_is_foreign_to_trio_again():
    async def make_link():
        return LinkToRun()

    link = trio.run(make_link)
    link.attach()
    trio.from_thread.check_cancelled()
    link.detach()
    with pytest.raises(RuntimeError, match="wasn't created by Trio"):
        trio.from_thread.check_cancelled()
