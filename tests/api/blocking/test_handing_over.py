"""What crosses between a member's thread and the program's, in orders that are rare in a run."""

import os
import threading
from collections import deque
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.api.blocking.stand_ins import PATIENCE
from trio_gossip._api.blocking import mailbox as mailbox_module
from trio_gossip._api.blocking.bridge import ThreadBridge
from trio_gossip._api.blocking.mailbox import Mailbox
from trio_gossip._api.blocking.reading import BlockingReading

# -- reads --------------------------------------------------------------------------------


class Turns(ThreadBridge):
    """A member whose value is only half written during a turn. A call waits for the turn's end."""

    def __init__(self):
        self._driver = SimpleNamespace(turns_begun=0, turns_ended=0)
        self.value = "old"
        self.calls = 0

    def begin(self):
        self._driver.turns_begun += 1
        self.value = "half"

    def call(self, function):
        self.calls += 1
        self.value = "new"
        self._driver.turns_ended = self._driver.turns_begun
        return function()


def test_a_read_waits_for_the_member_only_during_a_turn():
    member = Turns()
    assert member.read(lambda: member.value) == "old"
    assert member.calls == 0
    member.begin()
    assert member.read(lambda: member.value) == "new"


# -- iterators ----------------------------------------------------------------------------


class Source:
    """An iterator in the member's thread. ``meanwhile`` runs once, while a fetch is waiting."""

    def __init__(self, *items):
        self._unread = deque(items)
        self._pop_buffered = self._unread.popleft
        self.meanwhile = []
        self.close = self._unread.clear

    async def __anext__(self):
        if self.meanwhile:
            self.meanwhile.pop()()
        assert self._unread, "a reader sleeps although its item has arrived"
        return self._unread.popleft()


def reader_of(source, meanwhile):
    """Return a reader. ``meanwhile`` runs once, before the member's thread starts a fetch."""

    def fetch(function):
        if meanwhile:
            meanwhile.pop()()
        with suppress(StopIteration):
            function().send(None)

    backend = Mock(wait=lambda _, start: start())
    return BlockingReading(Mock(start=fetch), source, backend)


def test_a_reader_takes_an_item_that_another_has_fetched_for_both():
    meanwhile = []
    reader = reader_of(Source("first", "second"), meanwhile)
    meanwhile.append(partial(next, reader))
    assert next(reader) == "second"


def test_a_burst_reaches_every_reader_that_is_waiting():
    source = Source("first", "second")
    reader = reader_of(source, [])
    source.meanwhile.append(partial(next, reader))
    assert next(reader) == "second"


def test_a_lone_reader_gets_a_burst_with_one_switch_of_threads():
    meanwhile = []
    reader = reader_of(Source("first", "second"), meanwhile)
    assert next(reader) == "first"
    meanwhile.append(partial(pytest.fail, "a second fetch"))
    assert next(reader) == "second"


# -- the mailbox --------------------------------------------------------------------------


def test_a_function_that_is_posted_during_a_batch_lets_the_loop_run_first():
    wake_ups = []
    mailbox = Mailbox(wake_ups.append)
    later = Mock()
    mailbox.post(partial(mailbox.post, later))
    wake_ups.pop()()
    later.assert_not_called()
    wake_ups.pop()()
    later.assert_called_once()


def test_a_function_may_run_the_rest_of_its_batch_in_a_nested_loop():
    wake_ups = []
    mailbox = Mailbox(wake_ups.append)
    rest = Mock()
    mailbox.post(lambda: wake_ups[0]())
    mailbox.post(rest)
    wake_ups[0]()
    rest.assert_called_once()


@pytest.fixture
def system(monkeypatch):
    """Give the mailbox a copy of ``os`` that a test can change."""
    copy = SimpleNamespace(**vars(os))
    monkeypatch.setattr(mailbox_module, "os", copy)
    return copy


def test_a_mailbox_works_without_file_descriptors(system):
    system.pipe = Mock(side_effect=OSError("too many open files"))
    wake_ups = []
    mailbox = Mailbox(wake_ups.append)
    loop = Mock()
    with mailbox.listening_in(loop):
        mailbox.post(list)
    assert len(wake_ups) == 1
    assert loop.mock_calls == []


def test_the_loop_stops_watching_the_pipe_before_that_is_closed():
    loop = Mock()
    with Mailbox(Mock()).listening_in(loop):
        pipe = loop.add_reader.call_args.args[0]
    loop.remove_reader.assert_called_once_with(pipe)


def test_a_forked_child_leaves_the_selector_alone_and_waits_for_no_thread_of_its_parent(system):
    is_writing = threading.Event()
    has_left = threading.Event()
    waits = []

    def write(*_):
        is_writing.set()
        waits.append(has_left.wait(PATIENCE))

    system.write = write
    mailbox = Mailbox(Mock())
    loop = Mock()
    poster = threading.Thread(target=mailbox.post, args=[list])
    with mailbox.listening_in(loop):
        poster.start()
        assert is_writing.wait(PATIENCE)
        system.getpid = lambda: os.getpid() + 1
    has_left.set()
    poster.join()
    assert waits == [True]
    loop.remove_reader.assert_not_called()
