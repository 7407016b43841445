"""Stand-ins with which the code for threads and asyncio runs without a network."""

import threading
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import trio

from trio_gossip._api.blocking.thread import ClusterThread
from trio_gossip._runtime.jobs.run import RunState

PATIENCE = 30


class IdleMember:
    """A member that does nothing, and records whether it has ``"left"`` or ``"failed"``."""

    def __init__(self):
        self.draining = Mock(leave=AsyncMock(), finish_work=AsyncMock())
        driver = Mock(
            features=Mock(draining=self.draining), turn_error=None, has_logged_turn_error=False
        )
        self.cluster = Mock(_driver=driver)
        self.ending = None
        self.has_ended = threading.Event()

    @asynccontextmanager
    async def open(self):
        try:
            yield self.cluster
            self.ending = "left"
        except trio.Cancelled:
            self.ending = "failed"
            raise
        finally:
            self.has_ended.set()

    @contextmanager
    def in_thread(self, **options):
        """Run the member during a block, and yield its thread."""
        thread = ClusterThread(self.open, **options)
        try:
            thread.ready.result(PATIENCE)
            yield thread
        finally:
            thread.finish()


def run_of_job(*, is_singleton):
    """Return a run of the job ``"report"``."""
    return RunState(SimpleNamespace(key="report", is_singleton=is_singleton, is_added=False), None)
