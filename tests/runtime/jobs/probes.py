"""Functions for jobs that tell how they were run, and access to the parts of a member."""

from contextlib import nullcontext, suppress

import trio

from tests.drivers import driver_of
from trio_gossip import ClusterStoppedError, current_job
from trio_gossip._runtime.jobs.run import CURRENT_JOB

MOMENT = 0.05
"""Virtual seconds in which two members agree on a job."""


class Probe:
    """A function that takes ``seconds``, and ``clean_up`` more seconds if it is cancelled."""

    def __init__(self, seconds=float("inf"), clean_up=0):
        self.seconds, self.clean_up = seconds, clean_up
        self.tokens, self.cancelled = [], 0
        self.begun = trio.Event()

    async def __call__(self):
        self.tokens.append(current_job().token)
        self.begun.set()
        try:
            await trio.sleep(self.seconds)
        except trio.Cancelled:
            self.cancelled += 1
            with trio.CancelScope(shield=True):
                await trio.sleep(self.clean_up)
            raise


def start(nursery, method, *args, **options):
    """Make a call in a task that ends with the member, and return its cancel scope."""
    scope = trio.CancelScope()

    async def call():
        with scope, suppress(ClusterStoppedError):
            await method(*args, **options)

    nursery.start_soon(call)
    return scope


def jobs_of(member):
    return driver_of(member).features.jobs


def readiness_of(member):
    return driver_of(member).features.readiness


def status(member):
    (only,) = member.jobs()
    return only


async def outlive_cancellation(member, thread):
    """Act like a function whose thread goes on until the future ``thread`` is done."""
    threads = jobs_of(member).threads
    # There is no real thread for which to hold the clock.
    driver_of(member).harness.holding_clock = nullcontext
    try:
        await trio.sleep_forever()
    finally:
        await threads.wait_for_abandoned(CURRENT_JOB.get(), [thread])
