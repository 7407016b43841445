"""Data that threads share. Each test forces an order of steps that is likely without a GIL."""

import threading
from collections import deque
from concurrent.futures import ThreadPoolExecutor, wait
from types import SimpleNamespace

import pytest

from tests.drivers import driver_of
from trio_gossip import ClusterStoppedError, Topic, open_member, start_member
from trio_gossip._api.blocking.reading import BATCH
from trio_gossip._api.blocking.thread import ClusterThread, running
from trio_gossip._api.typed.readers import TypedMessages
from trio_gossip._util import messagepack
from trio_gossip._util.token_bucket import TokenBucket

pytestmark = pytest.mark.sockets

PATIENCE = 30


@pytest.fixture
def cluster():
    with start_member("a", "127.0.0.1:0", leave_linger=0) as cluster:
        yield cluster


@pytest.fixture
def overtake():
    """Return a function that runs another in a second thread, until that ends or seems blocked."""
    with ThreadPoolExecutor(1) as pool:

        def overtake(function, *args):
            future = pool.submit(function, *args)
            wait([future], timeout=0.03)
            return future

        yield overtake


def unread_at_close(cluster, count):
    keys = cluster.expiring("m", ttl=600)
    for number in range(count):
        keys.set(str(number), b"x")
    changes = keys.changes()
    cluster.close()
    return changes


def test_two_readers_do_not_both_take_the_last_change_after_the_close(cluster, overtake):
    changes = unread_at_close(cluster, 1)
    pop = changes._inside._pop_buffered
    others = []

    def pop_late():
        changes._inside._pop_buffered = pop
        others.append(overtake(list, changes))
        return pop()

    changes._inside._pop_buffered = pop_late
    read = list(changes) + others[0].result(PATIENCE)
    assert [change.key for change in read] == ["0"]


def test_a_reader_goes_on_after_the_close_although_others_took_its_whole_batch(cluster):
    class Raided(deque):
        def __bool__(self):
            if len(self) == BATCH:
                self.clear()
            return len(self) > 0

    changes = unread_at_close(cluster, BATCH + 1)
    changes._fetched = Raided()
    assert len(list(changes)) == 1


def test_two_threads_cannot_open_one_map_with_two_ttls(cluster):
    # A table that is made at its first use could be made twice.
    assert vars(cluster._inside)["_opened"] == {}


def test_the_running_members_can_be_listed_while_one_ends(cluster):
    members = iter(running)
    cluster.close()
    assert cluster._thread in list(members)


def test_a_posted_broadcast_and_an_ordinary_one_are_not_charged_at_once(
    cluster, overtake, monkeypatch
):
    acquire = TokenBucket.try_acquire
    bucket = driver_of(cluster).engine.messaging._rate
    steps = []
    others = []

    def acquire_slowly(self, *args):
        if self is bucket:
            steps.append("begin")
            if len(steps) == 1:
                others.append(overtake(cluster._thread.call, cluster._inside.broadcast, b"2"))
            steps.append("end")
        return acquire(self, *args)

    monkeypatch.setattr(TokenBucket, "try_acquire", acquire_slowly)
    cluster.broadcast(b"1")
    others[0].result(PATIENCE)
    assert steps == ["begin", "end", "begin", "end"]


def test_a_topic_that_is_added_again_while_it_is_discarded_is_still_decoded(overtake):
    topic = Topic("t", int)
    others = []

    def discard(_):
        if not others:
            others.append(overtake(messages.add, topic))

    inner = SimpleNamespace(_queue=SimpleNamespace(items=()), add=lambda _: None, discard=discard)
    messages = TypedMessages(inner, [topic], print)
    messages.discard(topic)
    others[0].result(PATIENCE)
    messages.discard(Topic("other", int))  # this forgets the topics that count as discarded
    assert "t" in messages._topics


def test_values_that_are_encoded_at_the_same_time_do_not_mix():
    class Interrupted(dict):
        def items(self):
            assert messagepack.write("other") == b"\xa5other"
            return super().items()

    assert messagepack.write([1, Interrupted(a=2)]) == messagepack.write([1, {"a": 2}])


def test_a_member_that_is_ended_before_trio_runs_is_cancelled_by_its_own_thread(monkeypatch):
    released = threading.Event()
    run = ClusterThread._run
    monkeypatch.setattr(ClusterThread, "_run", lambda self: released.wait(PATIENCE) and run(self))
    thread = ClusterThread(lambda: open_member("a", "127.0.0.1:0"))
    thread.end()
    was_cancelled_from_outside = thread._scope._cancel_called
    released.set()
    assert isinstance(thread.ready.exception(PATIENCE), ClusterStoppedError)
    thread.finish()
    assert not was_cancelled_from_outside
