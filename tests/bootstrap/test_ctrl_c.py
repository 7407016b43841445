"""Under a plain ``trio.run``, Ctrl-C reaches only the program's own code, and the member leaves."""

import signal
import sys
from contextlib import contextmanager
from functools import partial

import pytest
import trio
from trio.lowlevel import current_task, currently_ki_protected, in_trio_task

from tests.cli.certificate_files import write_member
from tests.cli.control.control_helpers import send_request
from tests.drivers import driver_of
from trio_gossip import Config, MemberFailed, MemberLeft, open_member, serve_cluster
from trio_gossip._util.nursery import ProtectedNursery
from trio_gossip_transports import Key, Keyring, open_socket_transport

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
QUICK = {"profile": "local", "leave_linger": 0.0}
PATIENCE = 60


@contextmanager
def watching_tasks():
    """Yield the names of the protected and the unprotected tasks that start within the block.

    Trio itself is asked, from each task's outermost frame.
    """
    protected = set()
    unprotected = set()
    seen = {current_task()}

    def on_event(frame, _event, _argument):
        if not in_trio_task():
            return
        task = current_task()
        if task not in seen and frame is task.coro.cr_frame:
            seen.add(task)
            (protected if currently_ki_protected() else unprotected).add(task.name)

    previous = sys.getprofile()
    sys.setprofile(on_event)
    try:
        yield protected, unprotected
    finally:
        sys.setprofile(previous)


async def test_a_task_of_a_plain_nursery_is_found_and_one_of_ours_is_protected():
    with watching_tasks() as (protected, unprotected):
        async with ProtectedNursery() as ours, trio.open_nursery() as plain:
            ours.start_soon(trio.sleep, 0)
            plain.start_soon(trio.sleep_until, 0)
    assert (protected, unprotected) == ({"trio.sleep"}, {"trio.sleep_until"})


async def test_an_interrupt_keeps_its_group_if_a_task_has_failed_too():
    async def fail():
        raise ValueError

    with pytest.RaisesGroup(KeyboardInterrupt, ValueError):
        async with ProtectedNursery() as nursery:
            nursery.start_soon(fail)
            raise KeyboardInterrupt


async def echo(question):
    return question.payload


async def keep_busy(a, b, folder):
    """Use the features of two members, so that they start their tasks."""
    a.answers("echo")(echo)
    b.answers("echo")(echo)
    await a.wait_member("b")
    await a.ask("b", "echo")
    async with a.ask_all("role=echo", "echo") as replies:
        await anext(replies)
    await a.send_reliable("b", b"message")
    a.shared.set("key", b"value")
    with b.subscribe("topic") as messages:
        a.publish("topic", b"message")
        await anext(messages)
    has_run = trio.Event()

    async def job():
        has_run.set()
        await trio.sleep_forever()

    a.add_singleton("job", job)
    await has_run.wait()
    await a.run_once("once", trio.sleep, 0)
    assert (await send_request(folder / "a.sock", "info")).error is None


def security(kind, folder, name, key):
    if kind == "keyring":
        return {"keyring": Keyring([key])}
    files = write_member(folder, name)
    return {
        "tls_cert": files.certificate,
        "tls_key": files.key,
        "tls_ca": files.ca,
        "tls_packets": True,
    }


@pytest.mark.long
@pytest.mark.parametrize("kind", ["keyring", "tls"])
async def test_every_task_of_a_busy_member_is_protected(kind, tmp_path, socket_folder):
    key = Key.generate()

    def member(name, **options):
        return open_member(
            name,
            HERE,
            store=tmp_path / f"{name}.db",
            snapshot=tmp_path / f"{name}.snapshot",
            control=socket_folder / f"{name}.sock",
            http=HERE,
            tags={"role": "echo"},
            **security(kind, tmp_path, name, key),
            **QUICK,
            **options,
        )

    with watching_tasks() as (protected, unprotected), trio.fail_after(PATIENCE):
        async with member("a") as a, member("b", join=[a.local.address]) as b:
            await keep_busy(a, b, socket_folder)
    assert not unprotected
    parts = ["driver", "join", "rpc", "jobs", "topics", "store", "snapshot", "_control", "web"]
    if kind == "tls":
        parts.append("_tls")
    for part in parts:
        assert any(f".{part}." in name for name in protected), f"no task of {part} has run"


@pytest.mark.long
async def test_the_task_of_serve_cluster_is_protected():
    async with await open_socket_transport("127.0.0.1", 0) as transport:
        with watching_tasks() as (_, unprotected):
            async with trio.open_nursery() as nursery:
                await nursery.start(serve_cluster, Config.local(name="a"), transport)
                nursery.cancel_scope.cancel()
    assert not unprotected


def press_ctrl_c(steps):
    signal.raise_signal(signal.SIGINT)
    steps.append("went on")


async def in_a_handler(a, b, press):
    @a.answers("press")
    async def handler(_question):
        press()

    await b.ask("a", "press")


async def in_an_added_job(a, _b, press):
    async def job():
        press()
        await trio.sleep_forever()

    a.add_singleton("job", job)


async def in_a_job_of_the_programs_task(a, _b, press):
    async def job():
        press()

    await a.run_once("job", job)


async def in_a_turn_of_the_programs_task(a, _b, press):
    def command(now):
        press()
        return []

    driver_of(a).turn(command)


async def in_a_call_of_the_programs_task(a, b, press):
    client = driver_of(a).features.rpc_client
    start_call = client.start_call

    def interrupted(*args, **options):
        press()
        return start_call(*args, **options)

    client.start_call = interrupted
    b.answers("echo")(echo)
    await a.ask("b", "echo")


async def in_the_program(_a, _b, press):
    press()


@pytest.mark.long
@pytest.mark.parametrize(
    ("interrupt", "expected"),
    [
        (in_a_handler, ["went on", MemberLeft]),
        (in_an_added_job, ["went on", MemberLeft]),
        (in_a_job_of_the_programs_task, ["went on", MemberLeft]),
        (in_a_turn_of_the_programs_task, ["went on", MemberLeft]),
        (in_a_call_of_the_programs_task, ["went on", MemberLeft]),
        (in_the_program, [MemberLeft]),
    ],
)
def test_ctrl_c_is_a_leave_wherever_it_arrives(interrupt, expected):
    steps = []

    async def run_a(b):
        async with open_member("a", HERE, join=[b.local.address], **QUICK) as a:
            await b.wait_member("a")
            await interrupt(a, b, partial(press_ctrl_c, steps))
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
                                steps.append(type(event))
                                break

    with pytest.raises(KeyboardInterrupt):
        trio.run(main)
    assert steps == expected
