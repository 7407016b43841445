"""The hooks through which the test kit runs a program's handlers and jobs in its processes.

Unlike an observer, a harness may wait, and may change the task in which it runs. It awaits the
work that it is given once, in that task, and passes on the result or the error.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager

    from trio_gossip.services._jobs.job import JobSpec

Work: TypeAlias = Callable[[], Awaitable[Any]]
"""What the member would await if it had no harness."""


class Harness(Protocol):
    """The simulated process of a member."""

    async def run_handler(self, call: Work) -> Any:
        """Run a call of a handler, in a task of the member."""

    async def offer_job(self, spec: JobSpec, offer: Work) -> Any:
        """Offer a job, with all of its runs."""

    def holding_clock(self) -> AbstractAsyncContextManager[object]:
        """Return a block that keeps virtual time from passing while a real thread works."""
        ...
