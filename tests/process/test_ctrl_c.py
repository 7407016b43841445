"""A repeated Ctrl-C interrupts a handler or a job on trio, and the member still leaves."""

import logging
import signal
from contextlib import suppress

import pytest
import trio
import trio.testing

from tests.clocks import START
from trio_gossip import (
    AnswerError,
    Call,
    JobFailedError,
    MemberFailed,
    MemberLeft,
    StreamCall,
    open_member,
)
from trio_gossip._process import ctrl_c

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
QUICK = {"profile": "local", "leave_linger": 0.0}
PATIENCE = 60


class Keyboard:
    """Presses Ctrl-C at chosen times, and notes what follows."""

    def __init__(self):
        self.now = 0.0
        self.steps = []

    def press(self, *times):
        for self.now in times:
            try:
                signal.raise_signal(signal.SIGINT)
            except KeyboardInterrupt:
                self.steps.append("interrupted")
                raise
            self.steps.append("went on")


@pytest.fixture
def keyboard(monkeypatch):
    keyboard = Keyboard()
    monkeypatch.setattr(ctrl_c, "monotonic", lambda: START + keyboard.now)
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield keyboard
    assert signal.signal(signal.SIGINT, before) is signal.default_int_handler


def run_until_interrupted(scenario, press, **options):
    """Run a scenario on member a, and return the type of the event that b gets at its end."""
    ends = []

    async def run_a(b):
        async with open_member("a", HERE, join=[b.local.address], **QUICK) as a:
            await b.wait_member("a")
            with suppress(AnswerError):
                await scenario(a, b, press)
            await trio.sleep_forever()

    async def main():
        with trio.fail_after(PATIENCE):
            async with open_member("b", HERE, **QUICK) as b:
                with b.events() as events:
                    try:
                        await run_a(b)
                    finally:
                        async for event in events:
                            if isinstance(event, MemberLeft | MemberFailed):
                                ends.append(type(event))
                                break

    with pytest.raises(KeyboardInterrupt):
        trio.run(main, **options)
    return ends[0]


async def in_a_handler(a, b, press):
    @a.answers("press")
    async def handler(_question):
        press()

    await b.ask("a", "press")


async def in_a_handlers_nursery(a, b, press):
    @a.answers("press")
    async def handler(_question):
        async with trio.open_nursery():
            press()

    await b.ask("a", "press")


async def in_a_typed_handler(a, b, press):
    call = Call("press", int, int)

    @a.answers(call)
    async def handler(number):
        press()
        return number

    await b.ask("a", call, 1)


def in_a_stream(name, request):
    async def in_a_generator(a, b, press):
        @a.answers(name)
        async def handler(_request):
            press()
            yield request

        async with b.stream("a", name, request) as items:
            await anext(items)

    return in_a_generator


async def in_an_added_job(a, _b, press):
    async def job():
        press()
        await trio.sleep_forever()

    a.add_singleton("job", job)


async def in_a_job_of_the_main_task(a, _b, press):
    async def job():
        press()

    await a.run_once("job", job)


@pytest.mark.long
@pytest.mark.parametrize(
    "scenario",
    [
        in_a_handler,
        in_a_handlers_nursery,
        in_a_typed_handler,
        in_a_stream("press", b"item"),
        in_a_stream(StreamCall("press", int, int), 1),
        in_an_added_job,
        in_a_job_of_the_main_task,
    ],
)
def test_only_a_ctrl_c_a_second_after_the_first_interrupts_the_programs_code(scenario, keyboard):
    assert run_until_interrupted(scenario, lambda: keyboard.press(0, 0.9, 1)) is MemberLeft
    assert keyboard.steps == ["went on", "went on", "interrupted"]


@pytest.mark.long
def test_the_protection_is_back_after_a_repeated_ctrl_c(keyboard):
    def press():
        with suppress(KeyboardInterrupt):
            keyboard.press(0, 1)
        keyboard.steps.append(trio.lowlevel.currently_ki_protected())

    assert run_until_interrupted(in_a_handler, press) is MemberLeft
    assert keyboard.steps == ["went on", "interrupted", True]


async def catch_a_ctrl_c(keyboard):
    with suppress(KeyboardInterrupt):
        keyboard.press(0)
    await trio.testing.wait_all_tasks_blocked()
    keyboard.steps.clear()


@pytest.mark.long
@pytest.mark.parametrize("place", [in_a_handler, in_an_added_job, in_a_job_of_the_main_task])
def test_the_ctrl_c_after_a_caught_one_is_a_first_one(place, keyboard):
    async def scenario(a, b, press):
        await catch_a_ctrl_c(keyboard)
        await place(a, b, press)

    assert run_until_interrupted(scenario, lambda: keyboard.press(5, 5.9, 6)) is MemberLeft
    assert keyboard.steps == ["went on", "went on", "interrupted"]


@pytest.mark.long
def test_a_member_that_has_left_and_runs_on_makes_no_ctrl_c_a_repeated_one(keyboard):
    async def scenario(a, b, press):
        async with open_member("c", HERE, cluster="other", **QUICK) as c:
            await c.leave()
            await catch_a_ctrl_c(keyboard)
            await in_a_handler(a, b, press)

    run_until_interrupted(scenario, lambda: keyboard.press(5))
    assert keyboard.steps == ["went on"]


@pytest.mark.parametrize("calls_leave", [False, True])
def test_a_second_ctrl_c_interrupts_a_job_that_blocks_the_drain(calls_leave, keyboard):
    async def main():
        async def job():
            keyboard.press(0)
            await trio.testing.wait_all_tasks_blocked()
            keyboard.press(5)

        async with open_member("a", HERE, **QUICK) as a:
            a.add_every("job", 0.01, job)
            try:
                await trio.sleep(PATIENCE)
            finally:
                if calls_leave:
                    await a.leave()

    with pytest.raises(KeyboardInterrupt):
        trio.run(main)
    assert keyboard.steps == ["went on", "interrupted"]


def test_a_second_ctrl_c_interrupts_a_job_that_outlasts_the_drain(keyboard):
    async def job():
        keyboard.press(0)
        with suppress(trio.Cancelled):
            await trio.sleep(PATIENCE)
        keyboard.press(5)

    async def main():
        async with open_member("a", HERE, drain_timeout=0.01, **QUICK) as a:
            a.add_every("job", 0.01, job)
            await trio.sleep(PATIENCE)

    with pytest.raises(KeyboardInterrupt):
        trio.run(main)
    assert keyboard.steps == ["went on", "interrupted"]


@pytest.mark.parametrize("wire", ["native", "memberlist"])
@pytest.mark.parametrize("is_in_main_task", [False, True])
def test_a_second_ctrl_c_interrupts_the_cleanup_of_a_job(is_in_main_task, wire, keyboard):
    async def job():
        try:
            keyboard.press(0)
            await trio.sleep(PATIENCE)
        finally:
            keyboard.press(5)

    async def main():
        async with open_member("a", HERE, wire=wire, **QUICK) as a, trio.open_nursery() as nursery:
            if is_in_main_task:
                await a.run_while_owner("job", job)
            else:
                nursery.start_soon(a.run_while_owner, "job", job)

    with pytest.raises((KeyboardInterrupt, BaseExceptionGroup)):
        trio.run(main)
    assert keyboard.steps == ["went on", "interrupted"]


async def in_the_members_code_below_a_handler(a, b, press):
    class Key(str):
        __slots__ = ()

        def encode(self, *args, **options):
            press()
            return super().encode(*args, **options)

    await in_a_handler(a, b, lambda: a.shared.set(Key("key"), b"value"))


async def in_code_that_the_program_has_protected(a, b, press):
    @trio.lowlevel.enable_ki_protection
    def protected():
        press()

    await in_a_handler(a, b, protected)


async def below_the_programs_own_sigint_handler(a, b, press):
    def press_with_own_handler():
        previous = signal.signal(signal.SIGINT, lambda *args: previous(*args))
        press()
        signal.signal(signal.SIGINT, previous)

    await in_a_handler(a, b, press_with_own_handler)


@pytest.mark.long
@pytest.mark.parametrize(
    "scenario",
    [
        in_the_members_code_below_a_handler,
        in_code_that_the_program_has_protected,
        below_the_programs_own_sigint_handler,
    ],
)
def test_a_repeated_ctrl_c_spares_other_code(scenario, keyboard):
    assert run_until_interrupted(scenario, lambda: keyboard.press(0, 5)) is MemberLeft
    assert set(keyboard.steps) == {"went on"}


@pytest.mark.long
def test_a_run_that_restricts_ctrl_c_to_checkpoints_keeps_that(keyboard):
    options = {"restrict_keyboard_interrupt_to_checkpoints": True}
    run_until_interrupted(in_a_handler, lambda: keyboard.press(0, 5), **options)
    assert keyboard.steps == ["went on", "went on"]


async def from_an_added_job(a, _b, press):
    a.add_singleton("job", lambda: trio.from_thread.run_sync(press))


async def from_a_job_of_the_main_task(a, _b, press):
    await a.run_once("job", lambda: trio.from_thread.run_sync(press))


async def from_a_job_through_a_nursery(a, _b, press):
    async def in_the_loop():
        async with trio.open_nursery():
            press()

    a.add_singleton("job", lambda: trio.from_thread.run(in_the_loop))


@pytest.mark.long
@pytest.mark.parametrize(
    "scenario", [from_an_added_job, from_a_job_of_the_main_task, from_a_job_through_a_nursery]
)
def test_ctrl_c_in_a_plain_jobs_call_of_trio_ends_the_program(scenario, keyboard, caplog):
    assert run_until_interrupted(scenario, lambda: keyboard.press(0)) is MemberLeft
    assert not [record for record in caplog.records if record.levelno >= logging.ERROR]


@pytest.mark.usefixtures("keyboard")
def test_an_interrupt_that_a_plain_job_raises_itself_is_only_its_error():
    def job():
        raise KeyboardInterrupt

    async def main():
        async with open_member("a", HERE, **QUICK) as a:
            with pytest.raises(JobFailedError, match="KeyboardInterrupt"):
                await a.run_once("job", job, attempts=1)

    trio.run(main)


@pytest.mark.usefixtures("keyboard")
def test_trios_handler_is_back_after_the_last_member():
    async def main():
        before = signal.getsignal(signal.SIGINT)
        async with open_member("a", HERE, **QUICK):
            async with open_member("b", HERE, **QUICK):
                pass
            assert signal.getsignal(signal.SIGINT) is not before
        assert signal.getsignal(signal.SIGINT) is before

    trio.run(main)


@pytest.mark.usefixtures("keyboard")
def test_the_programs_handler_stays_and_a_wrapper_that_it_puts_back_ends_with_the_run():
    async def main():
        async with open_member("a", HERE, **QUICK):
            wrapper = signal.signal(signal.SIGINT, print)
        async with open_member("a", HERE, **QUICK):
            assert signal.getsignal(signal.SIGINT) is print
        signal.signal(signal.SIGINT, wrapper)

    trio.run(main)
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
