"""The unwinding of a Quart application's ``while_serving`` generators.

Quart runs these generators to their ``yield`` at startup, and resumes them at shutdown. If an
exception ends its lifespan in between, it leaves them suspended. A real process then exits, but a
simulated one shares its event loop with the test, and on trio a nursery that is left open breaks
that loop. So the kit raises the exception in the generators, as a ``with`` block would.

Sending ``lifespan.shutdown`` would close them too, but a killed process must not run its shutdown.
"""

from __future__ import annotations

import inspect
import sys
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

_Result = TypeVar("_Result")


def guard_generators(
    app: object, receive: Callable[[], Awaitable[_Result]]
) -> Callable[[], Awaitable[_Result]]:
    """Make each step of a Quart application's lifespan unwind its generators if it fails.

    The steps are the startup, the wait in ``receive``, and the shutdown. An application of another
    framework is left as it is.

    Returns:
        The function to pass to the lifespan in place of ``receive``.
    """
    quart_app = _find_quart_app(app)
    if quart_app is None:
        return receive
    quart_app.startup = partial(_run_step, quart_app, quart_app.startup)
    quart_app.shutdown = partial(_run_step, quart_app, quart_app.shutdown)
    return partial(_run_step, quart_app, receive)


def _find_quart_app(app: object) -> Any:
    """Return the Quart application, or None. ASGI middleware keeps what it wraps in ``app``."""
    quart = sys.modules.get("quart")
    if quart is None:
        return None
    while app is not None and not isinstance(app, quart.Quart):
        app = inspect.getattr_static(app, "app", None)
    return app


async def _run_step(quart_app: Any, step: Callable[[], Awaitable[_Result]]) -> _Result:
    """Run a step, and pass its exception through the generators, from the last to the first."""
    try:
        return await step()
    except BaseException as raised:
        error = raised
    for generator in reversed(quart_app.while_serving_gens):
        try:
            await generator.athrow(error)
        except StopAsyncIteration:
            pass  # it has ended without an error, but the step has still failed
        except BaseException as raised:
            error = raised
    raise error
