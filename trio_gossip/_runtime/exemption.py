"""The exemption from the drain of a handler or job that asks its own member to leave."""

from __future__ import annotations

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._runtime.jobs.run import current_job
from trio_gossip._runtime.rpc.handler_context import exempt_current_call


def exempt_caller() -> str | None:
    """Exempt the calling handler from the drain, and return the key of the calling job, if any.

    A handler or job that waits for its member to leave would otherwise wait for itself. Call this
    in the caller's own task or thread.
    """
    exempt_current_call()
    try:
        return current_job().key
    except LocalProtocolError:
        return None
