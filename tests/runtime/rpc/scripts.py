"""Members whose reaction to each attempt of a call is written down in the test."""

import trio
from trio.testing import wait_all_tasks_blocked

from trio_gossip import GossipError, PeerUnreachableError, QuestionRefusedError


def refused(reason):
    return QuestionRefusedError(reason, reason=reason)


def unreachable(*, may_have_begun=False):
    return PeerUnreachableError("reset", may_have_begun=may_have_begun)


class Script:
    """For each member, its reactions in order, of which the last is repeated.

    A reaction is a response, an error, or an async function of the claim callback.

    Attributes:
        names: The members that exist.
        asked: The member of each attempt so far.
    """

    def __init__(self, **reactions):
        self.names = list(reactions)
        self.asked = []
        self._reactions = reactions

    async def ask(self, member, claim=None, _has_choice=False):
        reactions = self._reactions[member]
        reaction = reactions[min(self.asked.count(member), len(reactions) - 1)]
        self.asked.append(member)
        assert len(self.asked) < 200, "the call does not end"
        if callable(reaction):
            return await reaction(claim)
        await trio.lowlevel.checkpoint()
        if isinstance(reaction, Exception):
            raise reaction
        return reaction


async def hang(_claim):
    await trio.sleep_forever()


def after(seconds, response=b"done"):
    """Return the reaction of a member that grants a slot, if one is wanted, after some time."""

    async def react(claim):
        await trio.sleep(seconds)
        if claim is not None and not claim():
            raise refused("busy")
        return response

    return react


async def begin(nursery, function, *args):
    """Run a function until it waits. Return the list that gets its result or its error."""
    results = []

    async def run():
        try:
            results.append(await function(*args))
        except GossipError as error:
            results.append(error)

    nursery.start_soon(run)
    await wait_all_tasks_blocked()
    return results
