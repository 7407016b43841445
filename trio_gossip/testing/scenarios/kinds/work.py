"""Steps of applications: what they do while the faults go on, also in vain, and what they write."""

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
from trio_gossip.testing.scenarios.step import Stage

if TYPE_CHECKING:
    from trio_gossip.testing.scenarios.step import Step, Undo

FLOOD_MAX: Final = 2000
"""Broadcasts in one flood."""

FLOOD_BYTES: Final = 100
"""Of each of them."""

CHATTER_MAX: Final = 1000
"""Broadcasts in one chatter."""

CHATTER_BYTES: Final = (45, 400)
"""Of each of them: some fill a packet alone, of others there is room for many."""

MISFITS_MAX: Final = 16
"""Newcomers of another version in one step."""

BURST_MAX: Final = 200
"""Keys that one step writes."""

KEYS: Final = 4
"""Keys among which single steps choose, so that they often write what was written before."""

_PAYLOAD_BYTES: Final = 600
_RELIABLE_BYTES: Final = 300_000  # a few times what one frame carries
_STATE_BYTES: Final = 900
_BURST_BYTES: Final = 60
_JOBS: Final = 2
_OTHER_VERSION: Final = Versions(user_min=7, user_max=7, user=7)
_NOBODY: Final = Address("nobody", 7946)

WORK: Final = Theme(names=(1, 1), needs=Stage.present)
"""Ordinary work."""

VAIN: Final = Theme(names=(2, 2), needs=Stage.present, gentle_most=2)
"""Commands that fail: the caller has to be told, and nobody else should notice."""

STATE: Final = Theme(names=(1, 1), needs=Stage.present, gentle_most=12)
"""What writes versioned state. As many come as are drawn at all: writing harms nobody."""

LETTERS: Final = Theme(names=(1, 3), needs=Stage.present, gentle_most=8)
"""What fits no packet: it is announced, and fetched by stream. It harms nobody either."""


def _payload(stage: Stage, mark: str, size: int) -> bytes:
    """Bytes of that length which are those of ``mark`` alone, if they are long enough."""
    return sealed(f"{mark} {stage.simulation.seed} ".encode(), size)


def _mark(step: Step) -> str:
    return f"{step.kind} {step.at!r} {','.join(step.names)}"


# -- ordinary work ----------------------------------------------------------------------


def _tell(stage: Stage, name: str, payload: bytes) -> None:
    """Broadcast; what is over the member's own rate is refused at the call, and not sent."""
    with suppress(BroadcastRateError):
        stage.simulation.do(name, "broadcast", payload)


@WORK.kind(
    "broadcast",
    "a member tells all others this many bytes",
    amount=(1.0, _PAYLOAD_BYTES),
    amounts=(40.0, _PAYLOAD_BYTES),
    gentle_most=6,
    weight=2.0,
)
def _broadcast(stage: Stage, step: Step, name: str) -> None:
    _tell(stage, name, _payload(stage, _mark(step), int(step.amount)))


@WORK.kind(
    "flood",
    "a member broadcasts this many messages at once",
    amount=(1.0, FLOOD_MAX),
    amounts=(10.0, 150.0),
    counts=True,
    gentle_most=1,
    weight=0.4,
)
def _flood(stage: Stage, step: Step, name: str) -> None:
    for number in range(int(step.amount)):
        _tell(stage, name, _payload(stage, f"{number} {_mark(step)}", FLOOD_BYTES))


@WORK.kind(
    "chatter",
    "members broadcast this many messages in any order",
    names=(1, ANY_NUMBER),
    needs=None,
    amount=(1.0, CHATTER_MAX),
    amounts=(5.0, 60.0),
    counts=True,
    durations=(0.5, 20.0),
    gentle_most=2,
    weight=2.0,
)
def _chatter(stage: Stage, step: Step, *names: str) -> None:
    """Some are at once and some after each other."""
    rng = stage.rng(step)

    def say(name: str, payload: bytes) -> None:
        if stage.is_present(name):
            _tell(stage, name, payload)

    for number in range(int(step.amount)):
        name = rng.choice(names)
        payload = _payload(stage, f"{number} {_mark(step)}", rng.randint(*CHATTER_BYTES))
        stage.simulation.at(step.seconds * rng.random(), partial(say, name, payload))


@WORK.kind(
    "too-long",
    "a member tries a broadcast of a whole packet less this many bytes",
    amount=(0.0, 100.0),
    amounts=(0.0, 5.0),
    weight=0.7,
)
def _too_long(stage: Stage, step: Step, name: str) -> None:
    """The call raises, and nothing else happens; or the message is announced, and fetched."""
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
def _meta(stage: Stage, step: Step, name: str) -> None:
    stage.simulation.do(name, "update_meta", _payload(stage, _mark(step), int(step.amount)))


@WORK.kind(
    "churn",
    "many members change their metadata to this many bytes",
    names=(2, ANY_NUMBER),
    needs=None,
    amount=(0.0, 512.0),
    amounts=(100.0, 400.0),
)
def _churn(stage: Stage, step: Step, *names: str) -> None:
    """News of many members at once: more than one packet of it."""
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
def _send(stage: Stage, step: Step, name: str, other: str) -> None:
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
def _reliable(stage: Stage, step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    payload = _payload(stage, _mark(step), int(step.amount))
    stage.simulation.command(name, "send_reliable", other, payload)


@WORK.kind("ping", "a member asks another if it is there", names=(2, 2), needs=None)
def _ping(stage: Stage, _step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    stage.simulation.command(name, "ping", other)


# -- in vain ----------------------------------------------------------------------------


@VAIN.kind(
    "too-late", "the first member asks the second all sorts of things when that one has crashed"
)
def _too_late(stage: Stage, _step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    stage.may_lose_one()
    stage.simulation.crash(other)
    stage.simulation.command(name, "ping", other)
    stage.simulation.command(name, "send_reliable", other, b"are you there?")
    stage.simulation.join(name, stage.addresses[other])


@VAIN.kind(
    "half-said",
    "the second member crashes while the first sends it this many bytes, and joins it",
    amount=(0.0, 300_000.0),
    amounts=(40.0, 300_000.0),
    seconds=(0.0, 60.0),
    durations=(0.0005, 0.2),
)
def _half_said(stage: Stage, step: Step, name: str, other: str) -> None:
    """The streams are open already then, or about to be."""
    stage.present_and_known(name, other)
    stage.may_lose_one()
    stage.simulation.command(name, "send_reliable", other, bytes(int(step.amount)))
    stage.simulation.join(name, stage.addresses[other])

    def end() -> None:
        if other in stage.simulation.processes:
            stage.simulation.crash(other)

    stage.simulation.at(step.seconds, end)


@VAIN.kind(
    "join-nobody",
    "a member joins an address at which nobody lives",
    names=(1, 1),
    gentle_most=3,
    weight=0.5,
)
def _join_nobody(stage: Stage, _step: Step, name: str) -> None:
    stage.simulation.join(name, _NOBODY)


@VAIN.kind("join-leaver", "the second member leaves, and the first one joins it just then")
def _join_leaver(stage: Stage, _step: Step, name: str, other: str) -> None:
    stage.present_and_known(name, other)
    stage.may_lose_one()
    stage.simulation.leave(other)
    stage.simulation.join(name, stage.addresses[other])


@VAIN.kind(
    "meta-too-long",
    "a member tries to set metadata of this many bytes",
    names=(1, 1),
    amount=(META_BYTES_MAX + 1.0, 100_000.0),
    amounts=(META_BYTES_MAX + 1.0, 2000.0),
    gentle_most=3,
    weight=0.5,
)
def _meta_too_long(stage: Stage, step: Step, name: str) -> None:
    """The call raises, and nothing else happens.

    Raises:
        RuntimeError: something else has happened, which ends the run.
    """
    engine = stage.running(name).engine
    before = engine.local
    with suppress(LocalProtocolError):
        stage.simulation.do(name, "update_meta", bytes(int(step.amount)))
    if engine.local != before:
        raise RuntimeError(f"a call that was refused has changed {before}")


@VAIN.kind(
    "misfits",
    "this many newcomers of another version want to join a member, and are refused",
    names=(1, 1),
    amount=(1.0, MISFITS_MAX),
    amounts=(1.0, 4.0),
    counts=True,
    durations=(2.0, 20.0),
    gentle_most=1,
    weight=0.5,
)
def _misfits(stage: Stage, step: Step, seed: str) -> Undo:
    return stage.invite(step, seed, "m", versions=_OTHER_VERSION)


# -- versioned state --------------------------------------------------------------------


def _write(stage: Stage, name: str, key: str, value: bytes | None, *, shared: bool = False) -> None:
    """Write; what is over a limit is refused at the call, and not written."""
    with suppress(LocalProtocolError):
        stage.simulation.write(name, key, value, shared=shared)


def _value(stage: Stage, step: Step, of: object, size: float) -> bytes:
    return _payload(stage, f"{of} {step.kind} {step.at!r}", int(size))


@STATE.kind(
    "write-state",
    "a member writes one of its keys, this many bytes",
    amount=(0.0, _STATE_BYTES),
    amounts=(10.0, _STATE_BYTES),
    weight=4.0,
)
def _set(stage: Stage, step: Step, *names: str, shared: bool = False) -> None:
    key = f"key {stage.rng(step).randrange(KEYS)}"
    for name in names:
        _write(stage, name, key, _value(stage, step, name, step.amount), shared=shared)


@STATE.kind("delete-state", "a member deletes its keys")
def _delete(stage: Stage, _step: Step, name: str, *, shared: bool = False) -> None:
    """All that it has of the few keys."""
    for number in range(KEYS):
        _write(stage, name, f"key {number}", None, shared=shared)


STATE.add(
    "write-shared",
    "members write one shared key at the same time, this many bytes",
    partial(_set, shared=True),
    names=(1, 3),
    amount=(0.0, _STATE_BYTES),
    amounts=(10.0, _STATE_BYTES),
    weight=4.0,
)
STATE.add(
    "delete-shared", "a member deletes the shared keys that it knows", partial(_delete, shared=True)
)


@STATE.kind(
    "write-burst",
    "a member writes this many keys at once",
    amount=(1.0, BURST_MAX),
    amounts=(5.0, 80.0),
    counts=True,
)
def _burst(stage: Stage, step: Step, name: str) -> None:
    shared = stage.rng(step).random() < 0.5
    for number in range(int(step.amount)):
        value = _value(stage, step, number, _BURST_BYTES)
        _write(stage, name, f"burst {number}", value, shared=shared)


STATE.add(
    "write-long",
    "a member writes one of its keys, too long for a packet",
    _set,
    amount=(1000.0, 65_536.0),
    amounts=(30_000.0, 60_000.0),
)


@STATE.kind(
    "write-passing",
    "a member writes this many new keys, and deletes each a few later",
    amount=(1.0, BURST_MAX),
    amounts=(5.0, 40.0),
    counts=True,
    weight=0.0,  # drawn only where a member holds few records
)
def _pass(stage: Stage, step: Step, name: str) -> None:
    for number in range(int(step.amount)):
        value = _value(stage, step, number, _BURST_BYTES)
        _write(stage, name, f"job {step.at!r} {number}", value)
        if number >= _JOBS:
            _write(stage, name, f"job {step.at!r} {number - _JOBS}", None)


# -- letters ----------------------------------------------------------------------------


@LETTERS.kind(
    "letter",
    "members broadcast this many bytes each, too long for a packet",
    amount=(1.0, 65_536.0),
    amounts=(1100.0, 20_000.0),  # from just too long for a packet to some dozens of them
)
def _letter(stage: Stage, step: Step, *names: str) -> None:
    """Where such broadcasts are refused, or a member has sent too many lately, the call raises and
    nothing happens.
    """
    for name in names:
        payload = _payload(stage, f"letter {step.at!r} of {name}", int(step.amount))
        with suppress(LocalProtocolError):
            stage.simulation.do(name, "broadcast", payload)
