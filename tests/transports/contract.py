"""A reusable contract test suite for implementations of :class:`trio_gossip.transport.Transport`.

Subclass :class:`TransportContract` in a test module and define how to open two transports that can
reach each other. pytest with pytest-trio (``trio_mode = true``) then checks every rule on them::

    class TestMine(TransportContract):
        @asynccontextmanager
        async def open_pair(self):
            async with await open_mine() as left, await open_mine() as right:
                yield left, right

The pair must not lose packets under light load. This file and the ``rules`` folder beside it depend
only on trio, trio-gossip and ``trio.testing``. Copy both, or import them from a checkout of the
repository. They use relative imports, so a copy works in any package.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeVar

import trio
import trio.testing

from .rules.closing import ClosingRules
from .rules.packets import AddressRules, ReceivingRules, SendingRules
from .rules.streams import DiallingRules, StreamRules

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

S = TypeVar("S")


class TransportContract(
    AddressRules, SendingRules, ReceivingRules, DiallingRules, StreamRules, ClosingRules
):
    """The tests for every rule of the transport contract.

    Override :meth:`open_pair`. If your transport needs other defaults, also override the attributes
    and methods of :class:`.rules.base.Rules`.
    """


def on_autojump_clock(suite: type[S]) -> type[S]:
    """Make the tests of a subclass skip all waits. Use as a decorator, for simulated networks.

    pytest-trio finds a clock only among a test's arguments, so this adds an ``autojump_clock``
    argument to each test.
    """
    for name in dir(suite):
        if name.startswith("test_"):
            setattr(suite, name, _with_clock(getattr(suite, name)))
    return suite


def _with_clock(test: Callable[[Any], Awaitable[None]]) -> Callable[..., Awaitable[None]]:
    async def clocked(self: Any, autojump_clock: trio.testing.MockClock) -> None:
        assert trio.lowlevel.current_clock() is autojump_clock
        await test(self)

    # Avoid functools.wraps: pytest would follow it and use the inner function's signature.
    clocked.__name__, clocked.__doc__ = test.__name__, test.__doc__
    return clocked
