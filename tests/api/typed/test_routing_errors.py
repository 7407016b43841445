"""A failed call names the tag or the member to look at, on trio, asyncio and threads."""

import asyncio
import threading
from functools import partial

import pytest
import trio

from tests.api.typed.backends import TAG, get, run
from trio_gossip import CallTimeoutError, QuestionRefusedError

__all__ = ["run"]  # a fixture

IS_BLOCKING = False


def test_a_key_without_an_owner_names_the_tag(run):
    async def scene(a, _):
        with pytest.raises(QuestionRefusedError) as caught:
            await get(a.ask_owner("lot", "bid", tag="is=c"))
        assert str(caught.value) == "the key has no owner: no live member has the tag 'is=c'"
        assert caught.value.reason == "no member"

    run(scene)


@pytest.mark.long
def test_a_timeout_names_the_member_that_owes_the_response(run):
    release = threading.Event()

    async def hang(_):
        await (trio.Event() if trio.lowlevel.in_trio_task() else asyncio.Event()).wait()

    def block(_):
        release.wait()
        return b""

    async def scene(a, b):
        b.answers("bid")(block if IS_BLOCKING else hang)
        await get(b.wait_ready())
        asks = [partial(a.ask, "b"), partial(a.ask_any, TAG), partial(a.ask_owner, "lot", tag=TAG)]
        try:
            for ask in asks:
                with pytest.raises(CallTimeoutError, match=r"^b: the call 'bid' did not end"):
                    await get(ask("bid", timeout=0.2))
        finally:
            release.set()

    run(scene)


@pytest.mark.long
def test_a_timeout_names_no_member_if_none_was_called(run):
    async def scene(a, _):
        with pytest.raises(CallTimeoutError, match=r"^the call 'bid' did not end"):
            await get(a.ask_any("is=c", "bid", wait=True, timeout=0.05))

    run(scene)
