"""Workload steps: messages, metadata, state writes, and commands that are expected to fail."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from trio_gossip._model.addresses import Address
from trio_gossip._model.errors import BroadcastRateError, LocalProtocolError
from trio_gossip._model.members import META_BYTES_MAX, Versions
from trio_gossip.testing.checkers.delivery import sealed
from trio_gossip.testing.checkers.inside import packet_limit_of
from trio_gossip.testing.scenarios.kind import ANY_NUMBER, Theme
from trio_gossip.testing.scenarios.step import ScenarioStage

if TYPE_CHECKING:
    from trio_gossip.testing.scenarios.step import Step, Undo

FLOOD_MAX: Final = 2000
"""Maximum number of broadcasts in one ``flood`` step."""

FLOOD_BYTES: Final = 100
"""Size of each broadcast in a ``flood`` step."""

CHATTER_MAX: Final = 1000
"""Maximum number of broadcasts in one ``chatter`` step."""

CHATTER_BYTES: Final = (45, 400)
"""Range of sizes of the broadcasts in a ``chatter`` step, so that few or many share a packet."""

MISFITS_MAX: Final = 16
"""Maximum number of newcomers with an incompatible version in one step."""

BURST_MAX: Final = 200
"""Maximum number of keys that one step writes."""

KEYS: Final = 4
"""Number of keys that single writes choose from. It is small so that they often overwrite a key."""

_PAYLOAD_BYTES: Final = 600
_RELIABLE_BYTES: Final = 300_000  # several frames' worth
_STATE_BYTES: Final = 900
_BURST_BYTES: Final = 60
_JOBS: Final = 2
_OTHER_VERSION: Final = Versions(user_min=7, user_max=7, user=7)
_NOBODY: Final = Address("nobody", 7946)

WORK: Final = Theme(names=(1, 1), needs=ScenarioStage.present)
"""Ordinary application activity."""

FAILING: Final = Theme(names=(2, 2), needs=ScenarioStage.present, gentle_most=2)
"""Commands that fail. The caller must get an error, and no other member should be affected."""

STATE: Final = Theme(names=(1, 1), needs=ScenarioStage.present, gentle_most=12)
"""Writes to replicated state. They are harmless, so gentle scenarios keep all that are drawn."""

LARGE_BROADCASTS: Final = Theme(names=(1, 3), needs=ScenarioStage.present, gentle_most=8)
"""Broadcasts larger than a packet, which are announced and then fetched by stream. Also
harmless.
"""


def _payload(stage: ScenarioStage, mark: str, size: int) -> bytes:
    """Return a checksummed payload of ``size`` bytes, unique to ``mark`` if it is long enough."""
    return sealed(f"{mark} {stage.simulation.seed} ".encode(), size)


def _mark(step: Step) -> str:
    return f"{step.kind} {step.at!r} {','.join(step.names)}"


# -- ordinary work ----------------------------------------------------------------------


def _try_broadcast(stage: ScenarioStage, name: str, payload: bytes) -> None:
    """Broadcast a payload. A broadcast over the member's rate limit is rejected and not sent."""
    with suppress(BroadcastRateError):
        stage.simulation.do(name, "broadcast", payload)


@WORK.kind(
    "broadcast",
    "a member broadcasts this many bytes",
    amount=(1.0, _PAYLOAD_BYTES),
    amounts=(40.0, _PAYLOAD_BYTES),
    gentle_most=6,
    weight=2.0,
)
def _broadcast(stage: ScenarioStage, step: Step, name: str) -> None:
    _try_broadcast(stage, name, _payload(stage, _mark(step), int(step.amount)))


@WORK.kind(
    "flood",
    "a member broadcasts this many messages at once",
    amount=(1.0, FLOOD_MAX),
    amounts=(10.0, 150.0),
    counts=True,
    gentle_most=1,
    weight=0.4,
)
def _flood(stage: ScenarioStage, step: Step, name: str) -> None:
    for number in range(int(step.amount)):
        _try_broadcast(stage, name, _payload(stage, f"{number} {_mark(step)}", FLOOD_BYTES))


@WORK.kind(
    "chatter",
    "members broadcast this many messages at random times",
    names=(1, ANY_NUMBER),
    needs=None,
    amount=(1.0, CHATTER_MAX),
    amounts=(5.0, 60.0),
    counts=True,
    durations=(0.5, 20.0),
    gentle_most=2,
    weight=2.0,
)
def _chatter(stage: ScenarioStage, step: Step, *names: str) -> None:
    """Send the broadcasts at random times, so that some overlap and others follow each other."""
    rng = stage.rng(step)

    def send(name: str, payload: bytes) -> None:
        if stage.is_present(name):
            _try_broadcast(stage, name, payload)

    for number in range(int(step.amount)):
        name = rng.choice(names)
        payload = _payload(stage, f"{number} {_mark(step)}", rng.randint(*CHATTER_BYTES))
        stage.simulation.at(step.seconds * rng.random(), partial(send, name, payload))


@WORK.kind(
    "too-long",
    "a member tries to broadcast a payload this many bytes below the packet size limit",
    amount=(0.0, 100.0),
    amounts=(0.0, 5.0),
    weight=0.7,
)
def _too_long(stage: ScenarioStage, step: Step, name: str) -> None:
    """Try the broadcast. Either the call raises with no effect, or it is announced and fetched."""
    size = packet_limit_of(stage.running(name)) - int(step.amount)
    with suppress(LocalProtocolError):
        stage.simulation.do(name, "broadcast", _payload(stage, _mark(step), size))


@WORK.kind(
    "meta",
    "a member changes its metadata to this many bytes",
    amount=(0.0, 512.0),
    amounts=(40.0, 300.0),
    gentle_most=4,
    weight=1.5,
)
def _meta(stage: ScenarioStage, step: Step, name: str) -> None:
    stage.simulation.do(name, "update_meta", _payload(stage, _mark(step), int(step.amount)))


@WORK.kind(
    "churn",
    "many members change their metadata to this many bytes",
    names=(2, ANY_NUMBER),
    needs=None,
    amount=(0.0, 512.0),
    amounts=(100.0, 400.0),
)
def _churn(stage: ScenarioStage, step: Step, *names: str) -> None:
    """Update many members at once, which produces more than one packet of updates."""
    for name in filter(stage.is_present, names):
        payload = _payload(stage, f"{name} {_mark(step)}", int(step.amount))
        stage.simulation.do(name, "update_meta", payload)


@WORK.kind(
    "send",
    "a member sends another this many bytes by datagram",
    names=(2, 2),
    needs=None,
    amount=(1.0, _PAYLOAD_BYTES),
    amounts=(40.0, _PAYLOAD_BYTES),
)
def _send(stage: ScenarioStage, step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    stage.simulation.do(name, "send", other, _payload(stage, _mark(step), int(step.amount)))


@WORK.kind(
    "send-reliable",
    "a member sends another this many bytes by stream",
    names=(2, 2),
    needs=None,
    amount=(0.0, _RELIABLE_BYTES),
    amounts=(40.0, _RELIABLE_BYTES),
)
def _reliable(stage: ScenarioStage, step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    payload = _payload(stage, _mark(step), int(step.amount))
    stage.simulation.command(name, "send_reliable", other, payload)


@WORK.kind("ping", "a member pings another", names=(2, 2), needs=None)
def _ping(stage: ScenarioStage, _step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    stage.simulation.command(name, "ping", other)


# -- failing commands -------------------------------------------------------------------


@FAILING.kind(
    "too-late", "the second member crashes, then the first pings it, sends to it and joins it"
)
def _too_late(stage: ScenarioStage, _step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    stage.may_lose_one()
    stage.simulation.crash(other)
    stage.simulation.command(name, "ping", other)
    stage.simulation.command(name, "send_reliable", other, b"are you there?")
    stage.simulation.join(name, stage.addresses[other])


@FAILING.kind(
    "half-said",
    "the second member crashes while the first is sending it this many bytes and joining it",
    amount=(0.0, 300_000.0),
    amounts=(40.0, 300_000.0),
    seconds=(0.0, 60.0),
    durations=(0.0005, 0.2),
)
def _half_said(stage: ScenarioStage, step: Step, name: str, other: str) -> None:
    """Crash the peer when the streams are already open, or about to open."""
    stage.present_and_known(name, other)
    stage.may_lose_one()
    stage.simulation.command(name, "send_reliable", other, bytes(int(step.amount)))
    stage.simulation.join(name, stage.addresses[other])

    def end() -> None:
        if other in stage.simulation.processes:
            stage.simulation.crash(other)

    stage.simulation.at(step.seconds, end)


@FAILING.kind(
    "join-nobody",
    "a member joins an address at which nothing listens",
    names=(1, 1),
    gentle_most=3,
    weight=0.5,
)
def _join_nobody(stage: ScenarioStage, _step: Step, name: str) -> None:
    stage.simulation.join(name, _NOBODY)


@FAILING.kind("join-leaver", "the first member joins the second while the second is leaving")
def _join_leaver(stage: ScenarioStage, _step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    stage.may_lose_one()
    stage.simulation.leave(other)
    stage.simulation.join(name, stage.addresses[other])


@FAILING.kind(
    "meta-too-long",
    "a member tries to set metadata of this many bytes, which is over the limit",
    names=(1, 1),
    amount=(META_BYTES_MAX + 1.0, 100_000.0),
    amounts=(META_BYTES_MAX + 1.0, 2000.0),
    gentle_most=3,
    weight=0.5,
)
def _meta_too_long(stage: ScenarioStage, step: Step, name: str) -> None:
    """Check that the call raises and has no effect.

    Raises:
        RuntimeError: The member's entry changed. This ends the run.
    """
    engine = stage.running(name).engine
    before = engine.local
    with suppress(LocalProtocolError):
        stage.simulation.do(name, "update_meta", bytes(int(step.amount)))
    if engine.local != before:
        raise RuntimeError(f"a rejected update_meta call changed {before}")


@FAILING.kind(
    "misfits",
    "this many newcomers with an incompatible version try to join, and are refused",
    names=(1, 1),
    amount=(1.0, MISFITS_MAX),
    amounts=(1.0, 4.0),
    counts=True,
    durations=(2.0, 20.0),
    gentle_most=1,
    weight=0.5,
)
def _misfits(stage: ScenarioStage, step: Step, seed: str) -> Undo:
    return stage.invite(step, seed, "m", versions=_OTHER_VERSION)


# -- replicated state -------------------------------------------------------------------


def _write(
    stage: ScenarioStage, name: str, key: str, value: bytes | None, *, shared: bool = False
) -> None:
    """Write a key. A write over a limit is rejected and has no effect."""
    with suppress(LocalProtocolError):
        stage.simulation.write(name, key, value, shared=shared)


def _value(stage: ScenarioStage, step: Step, of: object, size: float) -> bytes:
    return _payload(stage, f"{of} {step.kind} {step.at!r}", int(size))


@STATE.kind(
    "write-state",
    "a member writes this many bytes to one of its own keys",
    amount=(0.0, _STATE_BYTES),
    amounts=(10.0, _STATE_BYTES),
    weight=4.0,
)
def _set(stage: ScenarioStage, step: Step, *names: str, shared: bool = False) -> None:
    key = f"key {stage.rng(step).randrange(KEYS)}"
    for name in names:
        _write(stage, name, key, _value(stage, step, name, step.amount), shared=shared)


@STATE.kind("delete-state", "a member deletes the keys that write-state writes")
def _delete(stage: ScenarioStage, _step: Step, name: str, *, shared: bool = False) -> None:
    for number in range(KEYS):
        _write(stage, name, f"key {number}", None, shared=shared)


STATE.add(
    "write-shared",
    "members concurrently write this many bytes to the same shared key",
    partial(_set, shared=True),
    names=(1, 3),
    amount=(0.0, _STATE_BYTES),
    amounts=(10.0, _STATE_BYTES),
    weight=4.0,
)
STATE.add(
    "delete-shared",
    "a member deletes the keys that write-shared writes",
    partial(_delete, shared=True),
)


@STATE.kind(
    "write-burst",
    "a member writes this many keys at once",
    amount=(1.0, BURST_MAX),
    amounts=(5.0, 80.0),
    counts=True,
)
def _burst(stage: ScenarioStage, step: Step, name: str) -> None:
    shared = stage.rng(step).random() < 0.5
    for number in range(int(step.amount)):
        value = _value(stage, step, number, _BURST_BYTES)
        _write(stage, name, f"burst {number}", value, shared=shared)


STATE.add(
    "write-long",
    "a member writes this many bytes, more than fit in a packet, to one of its own keys",
    _set,
    amount=(1000.0, 65_536.0),
    amounts=(30_000.0, 60_000.0),
)


@STATE.kind(
    "write-passing",
    "a member writes this many new keys, and deletes each two writes later",
    amount=(1.0, BURST_MAX),
    amounts=(5.0, 40.0),
    counts=True,
    weight=0.0,  # drawn only in scenarios with a low record limit
)
def _write_and_delete(stage: ScenarioStage, step: Step, name: str) -> None:
    for number in range(int(step.amount)):
        value = _value(stage, step, number, _BURST_BYTES)
        _write(stage, name, f"job {step.at!r} {number}", value)
        if number >= _JOBS:
            _write(stage, name, f"job {step.at!r} {number - _JOBS}", None)


# -- large broadcasts -------------------------------------------------------------------


@LARGE_BROADCASTS.kind(
    "letter",
    "members each broadcast this many bytes, more than fit in a packet",
    amount=(1.0, 65_536.0),
    amounts=(1100.0, 20_000.0),  # from just over one packet to dozens of packets
)
def _large_broadcast(stage: ScenarioStage, step: Step, *names: str) -> None:
    """Broadcast from each member, unless large broadcasts are off or it is over its rate limit."""
    for name in names:
        payload = _payload(stage, f"letter {step.at!r} of {name}", int(step.amount))
        with suppress(LocalProtocolError):
            stage.simulation.do(name, "broadcast", payload)
