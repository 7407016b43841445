"""Steps with what strangers say and a sound member refuses: broken streams, forged packets.

Nothing of it has any effect, so that the other rules bind as before: unlike those of ``hostile``,
these strangers do not count as let in.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import Versions
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._native.frames import FRAME_BYTES_MAX, RECORDS_MAX, frame_header
from trio_gossip.codec.messages import (
    Alive,
    Broadcast,
    Conflict,
    MessageAck,
    MessageChunk,
    MessageOpen,
    Ping,
    Record,
    StreamAck,
    StreamPing,
    SyncEnd,
    SyncMembers,
    SyncOpen,
)
from trio_gossip.testing.checkers.delivery import sealed
from trio_gossip.testing.scenarios.kind import Theme
from trio_gossip.testing.scenarios.kinds.hostile import STRANGER, pack, repeated
from trio_gossip.testing.scenarios.step import SkipStep, Stage

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Sequence

    from trio_gossip.codec.messages import Frame
    from trio_gossip.testing.scenarios.step import Step, Undo
    from trio_gossip.testing.simulation.process import Process

HELD_RECORDS: Final = 512
"""Most records of a table that is held: more than that takes too long to make. Only where
``members_max`` is not above it does a member have to refuse some."""

HELD_TRIED: Final = 6
"""Tables that are begun at once: more than may be held."""

MESSAGE_BYTES: Final = 300_000
"""Most bytes of a message that is held: more than that takes too long to make. Only where
``message_bytes_max`` is not above it does a member have to refuse some."""

MESSAGES_TRIED: Final = 7
"""Messages that are begun at once: more than may be held."""

_CODEC: Final = NativeCodec()
_DIALLER: Final = Address("stranger", 40_000)
_VERSIONS: Final = Versions().pack()
_GHOSTS: Final = 6
_READ_SECONDS: Final = 0.05  # between two frames
_FAR: Final = 5000  # beyond the window of broadcasts that are remembered
_PAYLOAD_BYTES: Final = 60
_CHUNK_BYTES: Final = 100_000

Conversation: TypeAlias = "Callable[[Process, random.Random], list[Frame]]"


def _in_the_open(stage: Stage, name: str) -> None:
    stage.running(name)
    if stage.simulation.sealing is not None:
        raise SkipStep("strangers cannot speak")


STREAMS: Final = Theme(names=(1, 1), needs=Stage.running)
"""Streams that say what no member would say."""

COUNTED: Final = Theme(
    names=(1, 1),
    needs=_in_the_open,
    amount=(1.0, 1000.0),
    amounts=(3.0, 12.0),
    counts=True,
    durations=(0.0, 5.0),
    weight=0.4,
)
"""What must be refused and counted: each says so, and a checker holds it to that. So it comes only
to a member that can run, and will count it."""

SCHEMES: Final = Theme(names=(1, 1), needs=Stage.present, gentle_most=1)
"""What strangers do with a plan: once, and to a member that is present."""


# -- streams ----------------------------------------------------------------------------


def _open_stream(
    stage: Stage, victim: Process, frames: Sequence[Frame | bytes], *, breaks: bool = False
) -> None:
    """Open a stream at ``victim``, send frames one after the other, and go, or stay in silence.

    Args:
        stage: the cluster.
        victim: the member that accepts it.
        frames: or bytes that are none.
        breaks: whether the stream breaks after them.
    """
    simulation = stage.simulation
    runtime = simulation._runtime  # pyright: ignore[reportPrivateUsage] - no call has no peer
    engine = victim.engine
    exchange = engine.new_exchange()
    simulation.injected["stream_forged"] += 1
    runtime.give(victim, engine.exchange_accepted, exchange, _DIALLER)

    def come(frame: Frame | bytes) -> None:
        data = frame if isinstance(frame, bytes) else _CODEC.encode_frame(frame)
        runtime.give(victim, engine.exchange_received, exchange, data)

    for number, frame in enumerate(frames):
        simulation.at(number * _READ_SECONDS, partial(come, frame))
    if breaks:
        end = partial(runtime.give, victim, engine.exchange_failed, exchange, DialFailure.RESET)
        simulation.at(len(frames) * _READ_SECONDS, end)


def _ghosts(rng: random.Random, count: int) -> list[Record]:
    """Members that never were, alive."""
    first = rng.getrandbits(32)
    return [
        Record(f"ghost{first + each}", Address(f"ghost{first + each}", 7946), b"", _VERSIONS, 1, 0)
        for each in range(count)
    ]


def _table(rng: random.Random) -> tuple[SyncOpen, list[Record]]:
    rows = _ghosts(rng, _GHOSTS)
    return SyncOpen(rows[0].name, rows[0].address, rng.random() < 0.5), rows


def _of_table(frames: Callable[[SyncOpen, list[Record]], list[Frame]]) -> Conversation:
    return lambda _victim, rng: frames(*_table(rng))


_BROKEN: Final[tuple[Conversation, ...]] = (
    # A record is missing, one comes twice, there are more than announced.
    _of_table(lambda opening, rows: [opening, SyncMembers(rows[:-1]), SyncEnd(len(rows))]),
    _of_table(
        lambda opening, rows: [opening, SyncMembers([*rows, rows[-1]]), SyncEnd(len(rows) + 1)]
    ),
    _of_table(lambda opening, rows: [opening, SyncMembers(rows), SyncEnd(len(rows) - 1)]),
    # The sender is not in its own table; there is no opening, or two.
    _of_table(lambda opening, rows: [opening, SyncMembers(rows[1:]), SyncEnd(len(rows) - 1)]),
    _of_table(lambda _opening, rows: [SyncMembers(rows), SyncEnd(len(rows))]),
    _of_table(lambda opening, rows: [opening, opening, SyncMembers(rows), SyncEnd(len(rows))]),
    # A message is for somebody else, longer than announced, longer than any may be.
    lambda _victim, _rng: [MessageOpen("stranger", "nobody", 5), MessageChunk(b"lost!")],
    lambda victim, _rng: [MessageOpen("stranger", victim.name, 4), MessageChunk(b"more!")],
    lambda victim, _rng: [
        MessageOpen("stranger", victim.name, victim.config.message_bytes_max + 1),
        MessageChunk(b"begin"),
    ],
    # An answer that nobody asked for, and a ping for somebody else.
    lambda _victim, rng: [StreamAck(rng.getrandbits(32)) if rng.random() < 0.5 else MessageAck()],
    lambda _victim, rng: [StreamPing(rng.getrandbits(32), "nobody", "stranger")],
)
"""Conversations of which one thing is wrong."""


@STREAMS.kind(
    "forged-streams",
    "this many streams of strangers with broken tables and messages",
    amount=(1.0, 1000.0),
    amounts=(3.0, 20.0),
    counts=True,
    durations=(0.0, 10.0),
)
@repeated
def _forged_streams(stage: Stage, victim: Process, rng: random.Random) -> None:
    _open_stream(stage, victim, rng.choice(_BROKEN)(victim, rng), breaks=True)


@STREAMS.kind(
    "half-streams",
    "this many streams of strangers that end, or fall silent, in the middle of a table",
    amount=(1.0, 1000.0),
    amounts=(1.0, 8.0),
    counts=True,
    durations=(0.0, 10.0),
    weight=0.7,
)
@repeated
def _half_streams(stage: Stage, victim: Process, rng: random.Random) -> None:
    opening, rows = _table(rng)
    frames: list[Frame] = [opening, SyncMembers(rows)]
    _open_stream(stage, victim, frames[: rng.randint(0, 2)], breaks=rng.random() < 0.5)


@STREAMS.kind(
    "held-tables",
    "strangers send a member several large tables at once, and never their ends",
    needs=Stage.present,
    gentle_most=1,
    weight=0.1,
)
def _held_tables(stage: Stage, step: Step, name: str) -> None:
    victim = stage.running(name)
    size = min(victim.config.members_max, HELD_RECORDS)
    rng = stage.rng(step)
    for _ in range(HELD_TRIED):
        rows = _ghosts(rng, size)
        parts = [SyncMembers(rows[at : at + RECORDS_MAX]) for at in range(0, size, RECORDS_MAX)]
        _open_stream(stage, victim, [SyncOpen(rows[0].name, rows[0].address, False), *parts])


# -- what is counted --------------------------------------------------------------------


def _throw(stage: Stage, victim: Process, packet: bytes) -> None:
    """Let a packet of a stranger arrive, which nobody will believe: it excuses nothing."""
    simulation = stage.simulation
    simulation.injected["refusable"] += 1
    runtime = simulation._runtime  # pyright: ignore[reportPrivateUsage] - inject() excuses
    runtime.arrive(victim, packet, STRANGER)


def _ghost(victim: Process, incarnation: int, versions: bytes) -> bytes:
    return pack(Alive(incarnation, f"{victim.name}-ghost", STRANGER, b"", versions))


@COUNTED.kind("malformed", "this many packets with one thing wrong", weight=0.7)
@repeated
def _malformed(stage: Stage, victim: Process, rng: random.Random) -> None:
    packets = (
        _ghost(victim, 0, _VERSIONS),
        _ghost(victim, 1, _VERSIONS[:2]),
        _ghost(victim, 1, _VERSIONS + b"\x01"),
        pack(Ping(7, victim.name, "stranger")) + b"\x00",
    )
    if victim.can_run:
        _throw(stage, victim, rng.choice(packets))


@COUNTED.kind("false-conflicts", "this many conflicts that strangers invent")
@repeated
def _conflict(stage: Stage, victim: Process, _rng: random.Random) -> None:
    if victim.can_run:
        _throw(stage, victim, pack(Conflict(victim.name, victim.address, STRANGER)))


@COUNTED.kind("long-frames", "this many streams with a frame of a megabyte")
@repeated
def _long_frame(stage: Stage, victim: Process, _rng: random.Random) -> None:
    if victim.can_run:
        _open_stream(stage, victim, [frame_header(2 * FRAME_BYTES_MAX) + bytes(8)], breaks=True)


@SCHEMES.kind(
    "impostor",
    "this many broadcasts in the name of a newcomer that comes a moment later",
    amount=(1.0, 20.0),
    amounts=(1.0, 5.0),
    counts=True,
    durations=(8.0, 20.0),
    weight=0.7,
)
def _impostor(stage: Stage, step: Step, seed: str) -> Undo:
    """A stranger broadcasts in the name of a member that nobody knows yet; then it comes, and
    broadcasts itself. At the end it leaves.
    """
    simulation = stage.simulation
    name = f"i{int(step.at * 1000)}-{seed}"
    if simulation.sealing is not None or name in simulation.processes:
        raise SkipStep("strangers cannot speak, or it is there")
    process = simulation.start(name, config=stage.config_of(name))
    epoch = process.first_incarnation
    for counter in range(1, int(step.amount) + 1):
        packet = pack(Broadcast(name, epoch, _FAR + counter, b"forged"))
        _throw(stage, stage.running(seed), packet)
    stage.addresses[name] = process.address
    simulation.join(name, stage.addresses[seed])

    def speak(number: int) -> None:
        if stage.is_present(name):  # a step may end before it has said everything
            payload = sealed(b"%d %s" % (number, name.encode()), _PAYLOAD_BYTES)
            simulation.do(name, "broadcast", payload)

    for number in range(int(step.amount)):
        simulation.at(step.seconds / 2 + 0.1 * number, partial(speak, number))
    return lambda: stage.dismiss(process)


@SCHEMES.kind(
    "held-messages",
    "strangers send a member several long messages at once, and never their ends",
    weight=0.4,
)
def _held_messages(stage: Stage, _step: Step, name: str) -> None:
    victim = stage.running(name)
    size = min(victim.config.message_bytes_max, MESSAGE_BYTES)
    chunks = [
        MessageChunk(bytes(min(size - 1 - at, _CHUNK_BYTES)))
        for at in range(0, size - 1, _CHUNK_BYTES)
    ]
    for _ in range(MESSAGES_TRIED):
        _open_stream(stage, victim, [MessageOpen("stranger", name, size), *chunks])
