"""Running one scenario with declarations on each kind of program."""

import inspect
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, closing

import pytest

from tests.api.typed.game import (
    ILLEGAL,
    MOVE,
    Board,
    IllegalMoveError,
)
from trio_gossip import (
    BlockingCluster,
    current_caller,
    open_member,
    start_member,
)
from trio_gossip.testing import AsyncioNetwork, GossipNetwork

TAG = "is=b"


class TooLongError(IllegalMoveError):
    pass


def play(request):
    if request == ILLEGAL:
        raise TooLongError(request, ["try: another"])
    return Board([request.word * (1 // bool(request.word))], current_caller())


async def play_async(request):
    return play(request)


async def get(result):
    return await result if inspect.isawaitable(result) else result


async def next_of(member, items):
    return next(items) if isinstance(member, BlockingCluster) else await anext(items)


def serve(member, name, generate):
    """Register a plain generator function, in the form that the member needs."""

    async def in_task(request):
        with closing(generate(request)) as items:
            for item in items:
                yield item

    member.answers(name)(generate if isinstance(member, BlockingCluster) else in_task)


@asynccontextmanager
async def reading(member, method, *args, **options):
    """Enter a stream, and yield an async function that returns its next item, or "end"."""
    block = getattr(member, method)(*args, **options)
    if isinstance(member, BlockingCluster):
        with block as items:
            yield lambda: get(next(items, "end"))
    else:
        async with block as items:
            yield lambda: anext(items, "end")


async def collect(*args, **options):
    found = []
    async with reading(*args, **options) as read:
        while (item := await read()) != "end":
            found.append(item)
    return found


EACH_BACKEND = pytest.mark.parametrize(
    "run",
    [
        "trio",
        pytest.param("asyncio", marks=pytest.mark.long),
        pytest.param("threads", marks=[pytest.mark.sockets, pytest.mark.long]),
    ],
    indirect=True,
)
"""Runs a test on each backend, but only on trio in the quick tier."""


@pytest.fixture(
    params=[
        "trio",
        "asyncio",
        pytest.param("threads", marks=[pytest.mark.sockets, pytest.mark.long]),
    ]
)
def run(request, monkeypatch):
    """Return a function that runs a scene with two members, of which ``b`` handles moves.

    With threads, it sets ``IS_BLOCKING`` in the test's module.
    """

    async def with_tasks(scene):
        async with AsyncExitStack() as stack:
            b = await stack.enter_async_context(open_member("b", tags={"is": "b"}))
            a = await stack.enter_async_context(open_member("a", join=["b"]))
            b.answers(MOVE)(play_async)
            await scene(a, b)

    def with_threads(scene):
        monkeypatch.setitem(vars(request.module), "IS_BLOCKING", True)
        with ExitStack() as stack:
            options = {"bind": "127.0.0.1:0", "leave_linger": 0}
            b = stack.enter_context(start_member("b", tags={"is": "b"}, **options))
            a = stack.enter_context(start_member("a", join=[b.local.address], **options))
            b.answers(MOVE)(play)
            with pytest.raises(StopIteration):
                scene(a.within(60), b.within(60)).send(None)

    if request.param == "threads":
        return with_threads
    network = GossipNetwork() if request.param == "trio" else AsyncioNetwork()
    return lambda scene: network.run(with_tasks, scene)
