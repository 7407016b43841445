"""A thread that reads the changes of an expiring map. The test decides when the member runs."""

from collections import deque

import pytest

from trio_gossip import StateChange
from trio_gossip._api.blocking.reading import WokenReading
from trio_gossip._runtime.state.watch import StateChangesRegistry

CHANGE = StateChange("a", "k", b"v")


class Watch:
    """A reader, with the member's thread and the backend that it uses.

    Attributes:
        before_wait: Each is called once, when the reader has found nothing and is about to wait.
        during_wait: Each is called once with the pending call, before the member's thread runs.
    """

    def __init__(self):
        self.inside = StateChangesRegistry().add("m", "", ())
        self.reader = WokenReading(self, self.inside, self)
        self.before_wait = deque()
        self.during_wait = deque()
        self.waits = 0
        self._mailbox = deque()
        self.soon = self.soon_if_running = self._mailbox.append

    def check(self, *args, **options):
        """Allow every call."""

    check_running = check_process = check

    def publish(self):
        self.inside.publish(("", CHANGE.key), CHANGE)

    def run_member(self):
        while self._mailbox:
            self._mailbox.popleft()()

    def wait(self, name, start):
        """Wait as a thread does, but raise TimeoutError where that would block."""
        self.waits += 1
        assert self.waits < 5, "the reader spins"
        if self.before_wait:
            self.before_wait.popleft()()
        call = start()
        if self.during_wait:
            self.during_wait.popleft()(call)
        self.run_member()
        return call.future.result(timeout=0)


@pytest.fixture
def watch():
    return Watch()


def test_a_change_from_before_the_wait_is_read(watch):
    watch.publish()
    assert next(watch.reader) == CHANGE


def test_a_reader_without_changes_sleeps(watch):
    with pytest.raises(TimeoutError):
        next(watch.reader)
    assert watch.waits == 1


def test_the_iteration_ends_after_the_last_change_of_a_closed_watch(watch):
    watch.publish()
    watch.inside.end()
    assert list(watch.reader) == [CHANGE]


def test_a_change_that_was_fetched_for_a_reader_that_gave_up_goes_to_the_next(watch):
    with pytest.raises(TimeoutError):
        next(watch.reader)
    watch.before_wait.append(watch.publish)
    assert next(watch.reader) == CHANGE


def test_a_reader_goes_on_waiting_if_its_change_is_undone_before_the_member_runs(watch):
    watch.publish()
    removal = StateChange("a", "k", None)
    watch.during_wait.append(lambda call: watch.inside.publish(("", "k"), removal))
    with pytest.raises(TimeoutError):
        next(watch.reader)


def test_a_cancelled_wait_ends(watch):
    watch.during_wait.append(lambda call: call.cancel())
    assert list(watch.reader) == []


def test_a_wait_that_is_cancelled_too_late_still_gives_its_change(watch):
    def cancel_late(call):
        call.cancel()
        watch.publish()

    watch.during_wait.append(cancel_late)
    assert next(watch.reader) == CHANGE
