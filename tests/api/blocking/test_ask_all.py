"""``ask_all`` on threads and asyncio: it needs the member's thread only to start and to cancel."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.api.blocking.test_waits_for_thread import Hold
from trio_gossip import ClusterStoppedError, open_member, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

HERE = "127.0.0.1:0"
SOON = 30


@pytest.fixture
def a():
    with start_member("a", HERE, drain_timeout=0.1) as member:
        member.answers("echo")(lambda question: question.payload)
        yield member.within(SOON)


@pytest.fixture
def release(a):
    """Give ``a`` the handler "late", which responds once the returned event is set."""
    released = threading.Event()

    @a.answers("late")
    def late(_):
        released.wait(SOON)
        return b"late"

    yield released
    released.set()


def wait_for_last_call(block):
    ended = threading.Event()
    block._held.future.add_done_callback(lambda _: ended.set())
    assert ended.wait(SOON)


def test_a_thread_reads_the_responses_and_leaves_without_the_members_thread(a):
    hold = Hold()
    block = a.ask_all({}, "echo", b"x")
    replies = block.__enter__()
    wait_for_last_call(block)
    with hold.during(a, hold.stand_still):
        assert list(replies) == [("a", b"x")]
        assert replies.missing == {}
        block.__exit__(None, None, None)


def test_a_task_reads_the_responses_and_leaves_without_the_members_thread():
    async def main():
        async with open_member("a", HERE) as a:

            @a.answers("echo")
            async def echo(question):
                return question.payload

            hold = Hold()
            block = a.ask_all({}, "echo", b"x")
            replies = await block.__aenter__()
            await asyncio.to_thread(wait_for_last_call, block)
            with hold.during(a, hold.stand_still):
                assert [reply async for reply in replies] == [("a", b"x")]
                await block.__aexit__(None, None, None)

    asyncio.run(main())


def test_leaving_early_has_cancelled_the_calls_when_the_block_ends(a, release):
    with a.ask_all({}, "late") as replies:
        pass
    release.set()
    assert a.ask("a", "late") == b"late"
    assert list(replies) == []
    assert replies.missing == {"a": None}


def test_closing_the_iterator_ends_the_iteration_but_not_the_calls(a, release):
    block = a.ask_all({}, "late")
    with block as replies:
        replies.close()
        assert list(replies) == []
        release.set()
        wait_for_last_call(block)
    assert replies.missing == {}


def test_a_read_that_times_out_loses_no_response(a, release):
    with a.ask_all({}, "late") as replies:
        patient = replies._backend
        replies._backend = a.within(0)._backend
        with pytest.raises(TimeoutError):
            next(replies)
        replies._backend = patient
        release.set()
        assert list(replies) == [("a", b"late")]


def test_threads_that_share_the_responses_get_each_once_and_all_end(a, release):
    with ThreadPoolExecutor(3) as pool, a.ask_all({}, "late") as replies:
        readers = [pool.submit(list, replies) for _ in range(3)]
        release.set()
        assert sorted(reader.result(SOON) for reader in readers) == [[], [], [("a", b"late")]]


def test_a_payload_of_the_wrong_type_raises_at_the_block_instead_of_keeping_its_reader(a):
    with pytest.raises(TypeError, match="must be bytes"), a.ask_all({}, "echo", "text") as replies:
        assert list(replies) == []


def test_a_stop_ends_a_waiting_reader_and_raises_at_the_block(a, release):
    block = a.ask_all({}, "late")
    replies = block.__enter__()
    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(list, replies)
        a._thread.end(leave=False)
        assert reader.result(SOON) == []
    release.set()
    a.close()
    with pytest.raises(ClusterStoppedError):
        block.__exit__(None, None, None)


def test_responses_from_before_a_stop_are_read_and_the_block_raises(a):
    block = a.ask_all({}, "echo", b"x")
    replies = block.__enter__()
    wait_for_last_call(block)
    a.close()
    assert list(replies) == [("a", b"x")]
    with pytest.raises(ClusterStoppedError):
        block.__exit__(None, None, None)
