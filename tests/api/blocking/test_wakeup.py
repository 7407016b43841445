"""A task resumes within the callback that wakes it, and is cancelled like any other."""

import asyncio
from contextvars import ContextVar

import pytest

from trio_gossip._api.blocking.wakeup import LoopResult, Wakeup

OWNER = ContextVar("owner", default="loop")


def test_the_task_resumes_at_once_in_its_own_context():
    steps = []

    async def main():
        def wake():
            wakeup.wake()
            steps.append(OWNER.get())

        wakeup = Wakeup()
        asyncio.get_running_loop().call_soon(wake)
        OWNER.set("task")
        await wakeup
        steps.append(OWNER.get())
        await asyncio.sleep(0)

    asyncio.run(main())
    assert steps == ["task", "loop"]


@pytest.mark.parametrize("passes", [0, 1, 3])
def test_an_outcome_reaches_a_cancelled_task_whenever_it_arrives(passes):
    async def main():
        async def wait():
            with pytest.raises(asyncio.CancelledError):
                await outcome.wakeup
            await outcome.wait_again()
            return outcome.result()

        loop = asyncio.get_running_loop()
        outcome = LoopResult(loop, loop.call_soon)
        task = asyncio.create_task(wait())
        await asyncio.sleep(0)
        if not passes:
            outcome.set_result(7)
        task.cancel()
        for _ in range(passes):
            await asyncio.sleep(0)
        if passes:
            outcome.set_result(7)
        assert await asyncio.wait_for(task, 30) == 7

    asyncio.run(main())
