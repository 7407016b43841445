"""Each kind of program uses ``prefer`` and ``wait`` with a real member of the previous release."""

from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import anyio
import pytest

from tests.api.lone import complete
from tests.compatibility.mixed import PATIENCE
from tests.compatibility.versions import unpack
from tests.drivers import driver_of
from tests.project.forked_program import ForkedProgram
from trio_gossip import Call, QuestionRefusedError, open_member, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

SERVER = Path(__file__).with_name("serving_member.py")
WHO = Call("who", int, str)


@pytest.fixture(scope="module")
def old_code(tmp_path_factory):
    return unpack(tmp_path_factory.mktemp("old"))


async def in_loop(method, *args, **options):
    return await complete(method(*args, timeout=PATIENCE, **options))


async def in_thread(method, *args, **options):
    def call():
        result = method(*args, timeout=PATIENCE, **options)
        if not hasattr(result, "__enter__"):
            return result
        with result as items:
            return list(items)

    return await anyio.to_thread.run_sync(call)


async def check_prefer(cluster, call):
    old = cluster.member("old")
    for prefer in (old, "zone=far", ["zone=nowhere", {"zone": "far"}, cluster.local]):
        for _ in range(2):  # without a preference, the two members would take turns
            assert await call(cluster.ask_any, {}, "who", prefer=prefer) == b'"old"'
        assert await call(cluster.ask_any, {}, WHO, 0, prefer=prefer) == "old"
        assert await call(cluster.ask_any_json, {}, "who", 0, prefer=prefer) == "old"
        assert await call(cluster.stream_any, {}, "items", prefer=prefer) == [b'"old"']
    assert await call(cluster.ask_any, {}, WHO, 0, prefer=[cluster.local, old]) == "new"
    assert await call(cluster.ask_any, {}, "only new", prefer=old) == b'"new"'


async def check_wait(cluster, call):
    responses = []

    async def ask():
        responses.append(await call(cluster.ask_owner, "key", "slow", tag="zone=far", wait=True))

    async with anyio.create_task_group() as tasks:
        for _ in range(3):
            tasks.start_soon(ask)
        while len(driver_of(cluster).features.rpc_client.queued) < 2:
            await call(cluster.ask, "old", "who")
        with pytest.raises(QuestionRefusedError, match="busy"):
            await call(cluster.ask_owner, "key", "slow", tag="zone=far")
        await call(cluster.ask, "old", "release")
    assert responses == [b"old"] * 3


@pytest.mark.parametrize("kind", ["trio", "asyncio", "threads"])
def test_calls_prefer_a_member_of_the_previous_release_and_queue_there(kind, old_code):
    async def who(_question):
        return b'"new"'

    async def main():
        async with AsyncExitStack() as stack:
            if kind == "threads":
                cluster = stack.enter_context(start_member("new", "127.0.0.1:0"))
                call = in_thread
            else:
                cluster = await stack.enter_async_context(open_member("new", "127.0.0.1:0"))
                call = in_loop
            for name in ("who", "only new"):
                cluster.answers(name)((lambda _: b'"new"') if kind == "threads" else who)
            stack.enter_context(ForkedProgram(SERVER, str(cluster.local.address), code=old_code))

            with anyio.fail_after(PATIENCE):
                first = partial(call, tag="zone=far", wait=True)
                assert await first(cluster.stream_owner, "key", "items") == [b'"old"']
                assert await first(cluster.ask_owner_json, "key", "who", 0) == "old"
                await check_prefer(cluster, call)
                await check_wait(cluster, call)

    anyio.run(main, backend="trio" if kind == "trio" else "asyncio")
