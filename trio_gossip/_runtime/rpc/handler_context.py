"""The context variables of a running RPC handler: its call, its caller and its slot.

A handler also sees the variables of the code that registered it, in whichever task, thread or event
loop it runs.
"""

from __future__ import annotations

from contextvars import ContextVar, copy_context
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.jobs.run import CURRENT_JOB
from trio_gossip._runtime.rpc.context import NESTING
from trio_gossip._runtime.tracing import TRACING
from trio_gossip.services._rpc.channel import DEPTH_MAX, DEPTH_SHIFT

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.services._rpc.slots import Handler, ServedCall, Slots

RUNNING: Final[ContextVar[tuple[Slots, Handler]]] = ContextVar("running handler")
"""The handler that runs in this context, and the slots of its member."""

_CALL: Final[ContextVar[ServedCall | None]] = ContextVar("active call", default=None)

CALLER: Final[ContextVar[str]] = ContextVar("calling member")
"""The name of the member whose call is being served."""

Variables: TypeAlias = tuple[tuple[ContextVar[Any], Any], ...]
"""Context variables with their values."""


def capture_variables() -> Variables:
    """Return the current context variables, without those that describe a call or a job."""
    own = (RUNNING, _CALL, CALLER, NESTING, CURRENT_JOB)
    return tuple(
        (variable, value) for variable, value in copy_context().items() if variable not in own
    )


def set_variables(variables: Variables) -> None:
    """Set context variables in the current context, but keep the current call's span."""
    for variable, value in variables:
        variable.set(value)
    # The variables include the span that was current when the handler was registered. The first
    # test is a fast path: without a tracer, no call gets a span.
    if TRACING.tracer is not None and (call := _CALL.get()) and call.span is not None:
        call.span.attach()


def enter_handler(slots: Slots, handler: Handler, caller: str) -> None:
    """Set the variables that are the same for all calls of a handler by one member."""
    RUNNING.set((slots, handler))
    CALLER.set(caller)


def enter_call(call: ServedCall) -> None:
    """Make the current context that of a call's handler, whose own calls are one level deeper."""
    _CALL.set(call)
    depth = call.number >> DEPTH_SHIFT
    NESTING.set(depth + 1 if depth < DEPTH_MAX else DEPTH_MAX)  # `min` is slower


def current_caller() -> str:
    """Return the name of the member whose call the current handler serves.

    Raises:
        LocalProtocolError: This is not a handler, nor a task or function that one has started.
    """
    try:
        return CALLER.get()
    except LookupError:
        raise LocalProtocolError("current_caller() works only inside a handler") from None


def keep_slot(slots: Slots, handler: Handler) -> Callable[[], None]:
    """Keep a slot of a handler occupied after its call, and return a function that frees it.

    This is for a handler that cannot be cancelled. Its member stays busy for as long as it runs.
    """
    handler.free -= 1

    def release() -> None:
        handler.free += 1
        slots.grant_slots()

    return release


def current_call() -> ServedCall | None:
    return _CALL.get()


def exempt_current_call() -> None:
    """Exempt the current call, if there is one, from draining."""
    if (call := _CALL.get()) is not None:
        call.is_exempt = True
