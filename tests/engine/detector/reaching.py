"""Helpers that answer the reachability checks of a ``Bench``."""

from tests.engine.bench import NEVER, UNPROBED, Bench, address_of
from trio_gossip.codec._native.trial import Trial, pack_trial
from trio_gossip.codec.messages import Ack, IndirectPing
from trio_gossip.engine.outputs import Remark

BOTH = Trial(datagrams=True, streams=True)
NEITHER = Trial(datagrams=False, streams=False)


def reaching(*names, **changes):
    """Return a bench that checks its own reachability and does little else."""
    quiet = {"push_pull_interval": NEVER, "rejoin_interval": NEVER, "summaries": False}
    bench = Bench(reach=True, **UNPROBED | quiet | changes)
    bench.know(*names)
    return bench


def remarks(bench):
    return [each.text for each in bench.outputs if isinstance(each, Remark)]


def requests(bench):
    """Return the ping-reqs for our own address, keyed by the intermediary's address."""
    return {
        sent.address: message
        for sent in bench.sent
        for message in sent.messages
        if isinstance(message, IndirectPing) and message.target == "me"
    }


def report_trials(bench, *trials, rounds=1):
    """Make the intermediaries report ``trials`` in each of ``rounds`` rounds."""
    for _ in range(rounds):
        bench.sent.clear()
        bench.wait_for(IndirectPing)
        for (where, request), trial in zip(requests(bench).items(), trials, strict=True):
            assert request.address == address_of("me")
            bench.receive(where, Ack(request.sequence, pack_trial(trial)))


def own_request(name, sequence=7):
    return IndirectPing(sequence, name, address_of(name), name, 1000)
