"""Steps that throw packets at members: from strangers, and with addresses of members forged.

What is here a plain cluster withstands. Forged goodbyes, deaths and newcomers it does not, and
cannot without keys: they would belong here once there are some.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import INCARNATION_JUMP_MAX, INCARNATION_MAX, MemberState
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._native.codec import PACKET_BYTES_MAX
from trio_gossip.codec.messages import (
    ACCUSERS_MAX,
    AGE_MS_MAX,
    Ack,
    Alive,
    Dead,
    IndirectPing,
    Nack,
    Ping,
    Suspect,
)
from trio_gossip.testing.scenarios.kind import Excused, Theme
from trio_gossip.testing.scenarios.step import SkipStep, Stage

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from trio_gossip._model.members import Member
    from trio_gossip.codec.messages import Claim, Message
    from trio_gossip.testing.scenarios.step import Step
    from trio_gossip.testing.simulation.process import Process

NEED_PACKETS: Final = frozenset({"cut-short", "bit-flips", "replay", "false-nacks"})
"""Kinds that need the packets of the run."""

STRANGER: Final = Address("stranger", 7946)
"""Where somebody lives who is no member."""

_CODEC: Final = NativeCodec()
_TWIN: Final = Address("twin", 7946)
_GARBAGE_BYTES: Final = 200
_TRIES: Final = 8
"""Tries to damage a packet so that it is not valid any more; after them nothing is thrown."""
_FORGED_AGES: Final = (0, 400, 5000, 60_000, AGE_MS_MAX)
_STEPS_AHEAD: Final = 3

_MANY: Final[dict[str, Any]] = {
    "names": (1, 1),
    "needs": Stage.running,
    "amount": (1.0, 10_000.0),
    "amounts": (3.0, 40.0),
    "counts": True,
    "durations": (0.0, 10.0),
}

EVIDENCE: Final = Theme(**_MANY, weight=0.7)
"""What liars say of others' silence to a detector that weighs evidence."""

PACKETS: Final = Theme(needs=Stage.present)
"""Packets that make no sense, or come from the wrong one."""

CLAIMS: Final = Theme(**_MANY)
"""Claims of others that are old, invented, or ahead of their time."""


def pack(*messages: Message) -> bytes:
    """A packet."""
    return _CODEC.pack([_CODEC.encode(message) for message in messages])


def repeated(one: Callable[..., None]) -> Callable[..., None]:
    """What a kind does that does ``one`` thing to the first member that a step names, as often as
    its amount says, at random moments of its seconds and if the member runs then.

    Args:
        one: takes the stage, the process, the step's generator, and the other members.
    """

    def act(stage: Stage, step: Step, victim: str, *others: str) -> None:
        rng = stage.rng(step)

        def now() -> None:
            process = stage.simulation.processes.get(victim)
            if process is not None:
                one(stage, process, rng, *others)

        for _ in range(int(step.amount)):
            stage.simulation.at(step.seconds * rng.random(), now)

    return act


# -- evidence ---------------------------------------------------------------------------


@EVIDENCE.kind(
    "false-words",
    "this many accusations with forged accusers, evidence and ages",
    excused=Excused.EVERYBODY,
)
@repeated
def _false_words(stage: Stage, victim: Process, rng: random.Random) -> None:
    """Accusations in the name of members, of strangers and of the hearer itself, by evidence and
    with ages that nobody can have told. Each is about a member that lives and can refute it.
    """
    rows = victim.engine.members(all=True)
    present = set(stage.staying()) - {victim.name}
    about = [row for row in rows if row.state is MemberState.ALIVE and row.name in present]
    if len(about) < 2:
        return
    subject, source = rng.sample(about, 2)
    gone = [row.name for row in rows if not row.is_active]
    odd = [victim.name, "nobody", "stranger", subject.name, *gone]
    names = list(dict.fromkeys([*odd, *(row.name for row in about)]))
    others = [
        (name, int(rng.choice(list(Evidence))))
        for name in rng.sample(names, rng.randrange(len(names)))
    ]
    claim = Suspect(
        subject.incarnation,
        subject.name,
        rng.choice(names),
        int(rng.choice(list(Evidence))),
        rng.choice(_FORGED_AGES),
        tuple(others[: ACCUSERS_MAX - 1]),
    )
    stage.simulation.inject(victim.name, pack(claim), source.address)


@EVIDENCE.kind("false-nacks", "this many nacks of members that nobody asked")
@repeated
def _false_nacks(stage: Stage, victim: Process, rng: random.Random) -> None:
    """Nacks to requests that were really made, of strangers and of members that were not asked."""
    asked = (
        request.sequence
        for packet, sender, _ in reversed(stage.recorder.packets)
        if sender is victim and (request := _request_of(packet)) is not None
    )
    sequence = next(asked, None)
    if sequence is None:
        sequence = rng.getrandbits(32)
    source = rng.choice([stage.addresses[name] for name in stage.names if name != victim.name])
    nack = Nack(sequence, int(rng.choice(list(Evidence))))
    stage.simulation.inject(victim.name, pack(nack), source)


def _request_of(packet: bytes) -> IndirectPing | None:
    if packet[:1] == b"\x98" or len(packet) < 4 or packet[3] != IndirectPing.code:
        return None
    message = _CODEC.unpack_untrusted(packet)[0]
    return message if isinstance(message, IndirectPing) else None


# -- packets ----------------------------------------------------------------------------


def _thrown(name: str, about: str) -> Callable[[Callable[..., bytes | None]], None]:
    """A kind by which packets arrive that a function makes out of the stage, the name of the victim
    and a generator. They come from a stranger's address, or from that of a member.
    """

    def decorate(make: Callable[..., bytes | None]) -> None:
        def one(stage: Stage, victim: Process, rng: random.Random) -> None:
            packet = make(stage, victim.name, rng)
            if packet is not None:
                others = [name for name in stage.names if name != victim.name]
                is_strange = rng.random() < 0.5
                source = STRANGER if is_strange else stage.addresses[rng.choice(others)]
                stage.simulation.inject(victim.name, packet, source)

        PACKETS.add(name, about, repeated(one), weight=0.5, **_MANY)

    return decorate


def _unless_valid(packet: bytes) -> bytes | None:
    """Damage that makes another valid packet is forgery, which is not meant here."""
    try:
        _CODEC.unpack_untrusted(packet)
    except DecodeError:
        return packet
    return None


@_thrown("garbage", "this many packets of random bytes")
def _garbage(_stage: Stage, _victim: str, rng: random.Random) -> bytes | None:
    return _unless_valid(rng.randbytes(rng.randrange(_GARBAGE_BYTES)))


@_thrown("cut-short", "this many packets of the run without their ends")
def _cut_short(stage: Stage, _victim: str, rng: random.Random) -> bytes | None:
    if not stage.recorder.packets:
        return None
    packet, _, _ = rng.choice(stage.recorder.packets)
    return _unless_valid(packet[: rng.randrange(len(packet))])


@_thrown("bit-flips", "this many packets of the run with a wrong bit")
def _flipped(stage: Stage, _victim: str, rng: random.Random) -> bytes | None:
    if not stage.recorder.packets:
        return None
    packet, _, _ = rng.choice(stage.recorder.packets)
    for _ in range(_TRIES):
        damaged = bytearray(packet)
        damaged[rng.randrange(len(damaged))] ^= 1 << rng.randrange(8)
        spoiled = _unless_valid(bytes(damaged))
        if spoiled is not None:
            return spoiled
    return None


@_thrown("later-version", "this many packets of other versions or with unknown codes")
def _later_version(_stage: Stage, victim: str, rng: random.Random) -> bytes | None:
    if rng.random() < 0.5:
        packet = bytearray(pack(Ping(rng.getrandbits(32), victim, "stranger")))
        packet[1] = rng.randint(2, 23)
        return bytes(packet)
    code = rng.randint(11, 23)
    return _CODEC.pack([bytes([0x83, code, rng.randrange(24), rng.randrange(24)])])


@_thrown("oversized", "this many packets that are larger than any can be")
def _oversized(_stage: Stage, _victim: str, rng: random.Random) -> bytes | None:
    return bytes(PACKET_BYTES_MAX + rng.randint(1, 100))


@_thrown("implausible", "this many accusations of impossible incarnations")
def _implausible(stage: Stage, victim: str, rng: random.Random) -> bytes | None:
    """Far above any incarnation that anybody can have reached, also of the victim."""
    low = 2_000_000_000 + INCARNATION_JUMP_MAX
    incarnation = rng.choice((low, 2**40, 2**50, INCARNATION_MAX))
    claim = rng.choice((Suspect, Dead))
    subject, accuser = rng.sample([name for name in stage.names if name != victim], 2)
    if incarnation > INCARNATION_JUMP_MAX + low and rng.random() < 0.5:
        subject = victim  # which may outbid the lower ones
    return pack(claim(incarnation, subject, accuser))


@_thrown("forged-answers", "this many answers to questions that nobody asked")
def _forged_answer(_stage: Stage, _victim: str, rng: random.Random) -> bytes | None:
    number = rng.getrandbits(32)
    return pack(Ack(number) if rng.random() < 0.5 else Nack(number))


@_thrown("foreign-pings", "this many pings for others and requests of strangers")
def _foreign_ping(stage: Stage, _victim: str, rng: random.Random) -> bytes | None:
    number = rng.getrandbits(32)
    if rng.random() < 0.5:
        return pack(Ping(number, rng.choice(stage.names), "stranger"))
    target = rng.choice(stage.names)
    where = rng.choice((stage.addresses[target], STRANGER))
    return pack(IndirectPing(number, target, where, "stranger", rng.randint(0, 5000)))


@PACKETS.kind(
    "replay",
    "this many packets of the run arrive once more",
    amount=(1.0, 10_000.0),
    amounts=(5.0, 100.0),
    counts=True,
    durations=(0.0, 10.0),
)
def _replay(stage: Stage, step: Step) -> None:
    """They go where they went, and come from where they came."""
    rng = stage.rng(step)
    simulation = stage.simulation

    def again() -> None:
        if not stage.recorder.packets:
            return
        packet, sender, address = rng.choice(stage.recorder.packets)
        for name, process in simulation.processes.items():
            if process.address == address:
                simulation.inject(name, packet, sender.address)
                return

    for _ in range(int(step.amount)):
        simulation.at(step.seconds * rng.random(), again)


@PACKETS.kind(
    "twin",
    "the first member hears this many times that the second lives at another address",
    names=(2, 2),
    amount=(1.0, 1000.0),
    amounts=(2.0, 10.0),
    counts=True,
    durations=(1.0, 10.0),
    excused=Excused.MEMBERS,
    weight=1.6,
)
@repeated
def _twin(stage: Stage, hearer: Process, rng: random.Random, subject: str) -> None:
    """The second is there and answers when it is asked, so nothing must change but that people are
    told.
    """
    row = hearer.engine.member(subject)
    if row is not None and row.state is MemberState.ALIVE:
        voucher = rng.choice(("", *stage.staying()))
        alive = Alive(row.incarnation + 1, subject, _TWIN, row.meta, row.versions, voucher)
        stage.simulation.inject(hearer.name, pack(alive), _TWIN)


@PACKETS.kind(
    "slander",
    "the first member hears that the third suspects the second, which is not true",
    names=(3, 3),
)
def _slander(stage: Stage, _step: Step, hearer: str, subject: str, accuser: str) -> None:
    """It is for the second to refute."""
    held = stage.present(hearer).engine.member(subject)
    if held is None or held.state is not MemberState.ALIVE:
        raise SkipStep(f"{hearer} does not hold {subject} for alive")
    if len(stage.present(subject).active_names()) < 2:
        # Its joins have failed so far. Every accuser is a stranger to it, and a stranger gets
        # no more bytes than it sent: a refutation is too long.
        raise SkipStep(f"{subject} knows nobody whom it could answer")
    claim = Suspect(held.incarnation, subject, accuser)
    stage.simulation.inject(hearer, pack(claim), stage.addresses[accuser])


# -- claims -----------------------------------------------------------------------------


@CLAIMS.kind(
    "hearsay",
    "this many old, invented or early claims about others reach a member",
    amounts=(5.0, 40.0),
    durations=(2.0, 20.0),
    excused=Excused.EVERYBODY,
    weight=1.5,
)
@repeated
def _hearsay(stage: Stage, victim: Process, rng: random.Random) -> None:
    """Claims that a plain cluster must be able to live with, as links repeat and delay packets and
    members may be wrong: about whomever the victim holds at that time.
    """
    others = [row for row in victim.engine.members(all=True) if row.name != victim.name]
    active = [row for row in others if row.is_active]
    if len(active) < 2:
        return
    # Rows in another state than alive are rare, and it is with them that rules differ.
    odd = [row for row in others if row.state is not MemberState.ALIVE]
    row = rng.choice(odd if odd and rng.random() < 0.7 else others)
    accuser = rng.choice([each for each in active if each is not row])
    stage.simulation.inject(victim.name, pack(_claim(rng, row, accuser)), accuser.address)


def _claim(rng: random.Random, row: Member, accuser: Member) -> Claim:
    ahead = row.incarnation + rng.randint(1, _STEPS_AHEAD)
    behind = max(1, row.incarnation - rng.randint(1, _STEPS_AHEAD))
    if row.state is MemberState.SUSPECT:
        who = rng.choice((accuser.name, "nobody"))
        return Suspect(rng.choice((row.incarnation, ahead)), row.name, who)
    if row.state is MemberState.FAILED:
        return rng.choice((Suspect, Dead))(ahead, row.name, accuser.name)
    if row.state is MemberState.LEFT:
        return Dead(rng.choice((row.incarnation, ahead)), row.name, accuser.name)
    lie = rng.randrange(4)
    if lie == 0:
        return Dead(behind, row.name, row.name)
    if lie == 1:
        return Dead(behind, row.name, accuser.name)
    if lie == 2:
        return Suspect(row.incarnation + INCARNATION_JUMP_MAX + 1, row.name, accuser.name)
    far = row.incarnation + rng.choice((INCARNATION_JUMP_MAX + 1, INCARNATION_JUMP_MAX + 1))
    return Alive(far, row.name, row.address, row.meta, row.versions)
