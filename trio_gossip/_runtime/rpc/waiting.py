"""What the calls with ``wait=True`` share, whether they go to any member or to a key's owner."""

from __future__ import annotations

from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from trio_gossip._runtime.rpc.client import RpcClient
    from trio_gossip._runtime.rpc.deadlines import Deadline

RETRY_SECONDS: Final = 1.0
"""Seconds after which a waiting call retries a member that was unreachable or refused to queue it.
All other members announce a free slot themselves.
"""


@contextmanager
def waiting(
    client: RpcClient,
    waiter: object,
    handler: str,
    deadline: Deadline | None,
    describe: Callable[[], str],
) -> Generator[Callable[[], object]]:
    """Show a wait as one open call, and explain a timeout during it with ``describe()``.

    The block gets a function to call when a member takes the call. From then on, the call's
    connection shows it.
    """
    client.queued[waiter] = handler, trio.current_time()
    end_wait = partial(client.queued.pop, waiter, None)
    try:
        yield end_wait
    finally:
        is_waiting = waiter in client.queued
        if is_waiting and deadline is not None and trio.current_time() >= deadline.at:
            deadline.cause = describe()
        end_wait()
