"""Topics under asyncio and with threads, on loopback."""

import asyncio

import pytest

from tests.cli.certificate_files import write_member
from tests.drivers import driver_of
from trio_gossip import open_member, start_member
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets


@pytest.mark.long
def test_on_asyncio_messages_arrive_in_order_and_a_cancelled_read_loses_none():
    async def main():
        async with (
            open_member("a", "127.0.0.1:0") as a,
            open_member("b", "127.0.0.1:0", join=[a.local.address]) as b,
        ):
            with b.subscribe("t", gaps=True) as messages:
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(messages), 0.01)
                assert not messages._queue.waiters
                for number in range(20_000):
                    a.publish("t", b"%d" % number)
                async with asyncio.timeout(60):
                    for number in range(20_000):
                        assert (await anext(messages)).payload == b"%d" % number
            waiting = asyncio.ensure_future(anext(b.subscribe("never", gaps=True), "ended"))
        assert await asyncio.wait_for(waiting, 60) == "ended"

    asyncio.run(main())


def test_a_reader_that_interrupts_the_loop_does_not_cost_the_others_their_wake_up():
    async def interrupt(messages):
        await anext(messages)
        raise SystemExit

    async def main():
        async with open_member("a", "127.0.0.1:0") as a, asyncio.timeout(10):
            first = asyncio.ensure_future(interrupt(a.subscribe("t")))
            second = asyncio.ensure_future(anext(a.subscribe("t")))
            asyncio.get_running_loop().call_soon(a.publish, "t", b"1")
            return (await second).payload, type(first.exception())

    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        task = loop.create_task(main())
        with pytest.raises(SystemExit):
            loop.run_until_complete(task)
        assert loop.run_until_complete(task) == (b"1", SystemExit)


def test_threads_read_with_timeouts_and_in_any_event_loop():
    with start_member("a", "127.0.0.1:0") as a, a.within(0.01).subscribe("t") as impatient:
        with pytest.raises(TimeoutError):
            next(impatient)
        assert not impatient._queue.waiters
        with a.within(60).subscribe("t") as messages:
            a.publish_json("t", 1)
            assert next(messages).json() == next(impatient).json() == 1

            async def read():
                asyncio.get_running_loop().call_soon(a.publish, "t", b"2")
                return await asyncio.wait_for(anext(messages), 60)

            assert asyncio.run(read()).payload == asyncio.run(read()).payload == b"2"
        assert list(messages) == []


@pytest.mark.long
@pytest.mark.parametrize("security", ["plain", "keys", "tls"])
def test_a_script_that_publishes_and_exits_loses_no_message(security, tmp_path):
    key = Key.generate()

    def start(name, **options):
        if security != "plain":
            options["keyring"] = Keyring([key])
        if security == "tls":
            files = write_member(tmp_path, name)
            options.update(tls_cert=files.certificate, tls_key=files.key, tls_ca=files.ca)
        return start_member(name, "127.0.0.1:0", leave_linger=0.0, **options)

    with start("a") as a, a.within(60).subscribe("t", gaps=True) as messages:
        with start("script", join=[a.local.address]) as script:
            for number in range(5000):
                script.publish_json("t", number)
        assert [next(messages).json() for _ in range(5000)] == list(range(5000))
        a.within(60).wait_member("script", state="left")
        assert "topic_gap" not in a.statistics().engine.counters


def test_the_first_message_after_a_flush_revokes_the_idle_state_before_it_returns(monkeypatch):
    monkeypatch.setattr("trio_gossip._api.blocking.topics.RESUME_SECONDS", 30)
    with start_member("a", "127.0.0.1:0") as a:
        for _ in range(20):
            assert a.flush_topics() == ()
            a.publish("t", b"")
            assert not driver_of(a).features.topics.hub.publisher.is_idle
