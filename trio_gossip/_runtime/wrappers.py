"""The two hooks through which the test kit runs a program's handlers and jobs in its processes.

Unlike an observer, a wrapper may wait, and may change the task in which it runs. It awaits the
function that it is given once, in that task, and passes on the result or the error.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from trio_gossip.services._jobs.job import JobSpec

Work: TypeAlias = Callable[[], Awaitable[Any]]
"""What the member would await if it had no wrapper."""

HandlerWrapper: TypeAlias = Callable[[Work], Awaitable[Any]]
"""A function around each call of a handler that runs in a task of the member."""

JobWrapper: TypeAlias = Callable[[JobSpec, Work], Awaitable[Any]]
"""A function around each offer of a job, with all of its runs."""
