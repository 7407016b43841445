"""``UnavailableError`` covers each error that means "not now", and no mistake of the program."""

import ast
import importlib
import pickle
import re
from pathlib import Path

import pytest
import trio

from trio_gossip import GossipError, LocalProtocolError, RemoteProtocolError, UnavailableError
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.refusals import TOO_OFTEN, refusal_error

NOT_NOW = {
    "BroadcastRateError",
    "CallTimeoutError",
    "ClusterStoppedError",
    "LocalUnavailableError",
    "MemberGoneError",
    "NameHeldError",
    "PeerBusyError",
    "PeerUnavailableError",
    "PeerUnreachableError",
    "QuestionRefusedError",
    "RunnerUnavailableError",
    "TooManyCallsError",
    "UnavailableError",
    "UnconfirmedError",
    "_OfferEndedError",
    "_TaskEndedError",
}
SOMEBODY_MUST_ACT = {
    "AnswerError",
    "ConfigError",
    "JobFailedError",
    "KeyringError",
    "LocalProtocolError",
    "NameTakenError",
    "RemoteProtocolError",
    "ScenarioError",
    "_NeedsLoopError",
    "_TooLargeError",
}
OF_EITHER_KIND = {
    "GossipError",
    "JoinError",  # each error in the group has its own kind
    "KeyChangeError",  # its report has each member's reason
}
NOT_FROM_A_CLUSTERS_METHODS = {
    "BadInputError",
    "ControlWireError",
    "DeclaredError",
    "DecodeError",
    "DeniedError",
    "DialError",
    "EndlessTurnsError",
    "HandshakeError",
    "InvalidRequestError",
    "LockedError",
    "NewKeyringError",
    "NoNetworkError",
    "OwnOptionError",
    "PatternError",
    "PlainStreamError",
    "RequestError",
    "RequestRefusedError",
    "SealedStreamError",
    "SkipStep",
    "StalledError",
    "UnreachedError",
    "UnusableError",
    "WebSocketClosedError",
    "_CatchingUpError",
    "_InterruptedError",
    "_KeysUnknownError",
    "_LeavingError",
    "_NotStartedError",
    "_NotSyncedError",
    "_PhaseError",
    "_SentBackError",
    "_Stopped",
    "_TagError",
}


def exception_classes():
    """Yield the module and the name of each exception class in the source of both packages."""
    for package in ("trio_gossip", "trio_gossip_transports"):
        root = Path(importlib.import_module(package).__file__).parent
        for path in root.rglob("*.py"):
            module = ".".join(path.relative_to(root.parent).with_suffix("").parts)
            source = path.read_text(encoding="utf-8")
            if not re.search(r"class \w+\([^:]*(Error|Exception)", source):
                continue  # only saves the time to parse it
            for node in ast.walk(ast.parse(source)):
                if not isinstance(node, ast.ClassDef):
                    continue
                bases = [ast.unparse(base) for base in node.bases]
                if any("Error" in base or "Exception" in base for base in bases):
                    yield module, node.name


@pytest.mark.long
def test_every_exception_class_is_classified():
    """Add a new class to one of the sets above. If a retry can cure it, derive it accordingly."""
    found = list(exception_classes())
    classified = [*NOT_NOW, *SOMEBODY_MUST_ACT, *OF_EITHER_KIND, *NOT_FROM_A_CLUSTERS_METHODS]
    assert sorted({name for _, name in found}) == sorted(classified)
    for module, name in found:
        if module.startswith("trio_gossip.contrib") and name not in NOT_NOW:
            continue  # its framework may not be installed
        error = getattr(importlib.import_module(module), name)
        assert issubclass(error, UnavailableError) == (name in NOT_NOW), name
        if name in NOT_FROM_A_CLUSTERS_METHODS:
            assert not issubclass(error, GossipError), name


@pytest.mark.parametrize("number", [*RefusalReason, 200])
def test_a_refusal_means_not_now_only_from_a_busy_or_leaving_peer(number):
    error = refusal_error("refused", number, "")
    assert isinstance(error, RemoteProtocolError)
    passes = number in (RefusalReason.BUSY, RefusalReason.LEAVING)
    assert isinstance(error, UnavailableError) == passes
    assert pickle.loads(pickle.dumps(error)).reason == error.reason


def test_a_peers_rate_limit_means_not_now():
    assert isinstance(refusal_error("", RefusalReason.MALFORMED, TOO_OFTEN), UnavailableError)


def is_not_now(function, *arguments):
    """Return whether the LocalProtocolError of a call is an UnavailableError too."""
    with pytest.raises(LocalProtocolError) as caught:
        function(*arguments)
    return isinstance(caught.value, UnavailableError)


def repeat(function):
    kept = []
    for number in range(100_000):
        kept.append(function(str(number)))


async def test_a_full_expiring_map_means_not_now_and_an_oversized_value_does_not(world):
    a = await world.start("a", expiring_records_max=64)
    sessions = a.expiring("sessions", ttl=1)
    assert not is_not_now(sessions.set, "key", bytes(2**24))
    assert is_not_now(repeat, lambda key: sessions.set(key, b""))
    await trio.sleep(70)
    sessions.set("key", b"")


@pytest.mark.long
async def test_a_limit_on_what_the_program_keeps_does_not_mean_not_now(world):
    a = await world.start("a")
    assert not is_not_now(repeat, lambda name: a.expiring(name, ttl=1))
    assert not is_not_now(repeat, lambda key: a.state.set(key, bytes(1000)))


@pytest.mark.long
async def test_too_many_open_readers_mean_not_now(world):
    a = await world.start("a")
    assert is_not_now(repeat, lambda _: a.events())
    assert is_not_now(repeat, lambda _: a.shared.changes())


async def test_a_member_that_has_left_means_not_now(world):
    a = await world.start("a")
    sessions = a.expiring("sessions", ttl=1)
    await a.leave()
    assert is_not_now(sessions.set, "key", b"")
    assert is_not_now(a.update_meta, b"new")
    with pytest.raises(UnavailableError, match="has left"):
        await a.publish("topic", b"")


@pytest.mark.long
async def test_too_many_open_calls_mean_not_now(world, monkeypatch):
    monkeypatch.setattr("trio_gossip.services._rpc.caller.CALLS_MAX", 0)
    a = await world.start("a")
    b = await world.start("b")
    await b.join([a.local.address])
    with pytest.raises(UnavailableError, match="already open") as caught:
        await b.ask("a", "work", b"")
    assert isinstance(caught.value, LocalProtocolError)


@pytest.mark.long
async def test_an_oversized_request_means_not_now_only_if_the_peers_limit_is_lower(world):
    a = await world.start("a", message_bytes_max=70_000)
    b = await world.start("b", message_bytes_max=90_000)
    a.answers("work")(trio.sleep)  # never runs
    await b.join([a.local.address])
    with pytest.raises(LocalProtocolError, match="over the limit") as mistake:
        await b.ask("a", "work", bytes(100_000))
    assert not isinstance(mistake.value, UnavailableError)
    with pytest.raises(UnavailableError) as refusal:  # as during a deploy that raises the limit
        await b.ask("a", "work", bytes(80_000))
    assert refusal.value.reason == "too large"
