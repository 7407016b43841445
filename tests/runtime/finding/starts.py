"""Random starts: a few processes with odd seeds start under faults, and what they may read.

In most scenes a *holder* is running already, and has the keys. In the others, the cluster is new.
Every exemption here follows from the scene alone. ``first_reads.py`` plays the scenes.
"""

import math
from enum import Enum

import attrs

HOLDER = "holder"
OLD, A, B, C, SILENT = HOSTS = [f"10.8.0.{number}" for number in range(1, 6)]
"""The holder's host, three new hosts, and an address that drops all traffic."""

NAME = "seeds.example"
"""Resolves to the holder's host, or in a new cluster to the new hosts."""
DEAD = "dead.example"
"""A name that does not exist."""
MUTE = "mute.example"
"""A name for which DNS never answers."""
LAN = "lan+broadcast"

SEED_SECONDS = 10.0
"""The default ``stream_timeout``, for which a new member waits for a silent seed."""
DNS_SECONDS = 30.0
"""The default ``job_patience``, for which it waits for DNS if another seed has an address."""
HEAD_START = 0.25
"""The seconds after which a starting process is sure to be found."""


class Kind(Enum):
    WORKER = "worker"
    AGENT = "agent"
    SCRIPT = "script"
    """A program that leaves after its first read."""


class Trouble(Enum):
    """The fault of a scene. It begins before the first start, unless it says otherwise."""

    NONE = "none"
    PAUSE = "the holder is paused"
    FIREWALL = "the holder is cut off"
    LATE_PAUSE = "the holder is paused as soon as a process has met it"
    LATE_CUT = "the holder is cut off as soon as a process has met it"
    LATE_CRASH = "the holder crashes as soon as a process has met it"
    DNS_DOWN = "DNS gives no answer"
    NO_SUCH_NAME = "DNS denies the name"


LATE = (Trouble.LATE_PAUSE, Trouble.LATE_CUT, Trouble.LATE_CRASH)
OF_DNS = (Trouble.DNS_DOWN, Trouble.NO_SUCH_NAME)


class Loss(Enum):
    """The cases of ``docs/operate/losses.md`` in which a first read may miss a key."""

    HIDDEN = "takes itself for the first: its seeds are silent for the whole wait"
    DNS_HIDES = "takes itself for the first: DNS hides the holder"
    VISITOR = "DNS is down, and a process of another host has no keys either"
    CAME_FIRST = "a process whose seeds do not lead to the keys came first"
    WROTE_EARLY = "the seeds are slow, and a starting process has written shared keys"
    PEER_FAILED = "the peer with the keys has crashed"


@attrs.frozen
class Start:
    """One process. Its times are seconds since the scene began."""

    name: str
    kind: Kind
    host: str
    seeds: tuple[str, ...]
    at: float
    crash_at: float = math.inf
    pause_at: float = math.inf
    writes_early: bool = False
    """Whether it sets shared keys at once, without waiting for its member's start."""

    @property
    def stays(self):
        return self.kind is not Kind.SCRIPT and self.crash_at == math.inf

    def __str__(self):
        text = f"{self.at:5.2f} {self.name} on {self.host} joins {list(self.seeds)}"
        if self.writes_early:
            text += ", and writes early"
        for verb, time in (("crashes", self.crash_at), ("pauses", self.pause_at)):
            if time < math.inf:
                text += f", and {verb} at {time:.2f}"
        return text


@attrs.frozen
class Scene:
    """The processes, their common settings, and a fault that lasts for ``seconds``."""

    starts: tuple[Start, ...]
    has_holder: bool = True
    has_store: bool = False
    quorum: tuple[str, ...] = ()
    latency: float = 0.001
    trouble: Trouble = Trouble.NONE
    seconds: float = 0.0

    def __str__(self):
        settings = attrs.asdict(self, filter=lambda field, _: field.name != "starts")
        return "\n".join(map(str, [settings, *self.starts]))

    @property
    def named_hosts(self):
        return (OLD,) if self.has_holder else (A, B, C)

    def leads_to(self, start, other):
        """Return whether a process finds another by its own search, if all is well."""
        if other.host == start.host and start.kind is not Kind.AGENT:
            return True
        is_named = NAME in start.seeds and other.host in self.named_hosts
        return other.host in start.seeds or is_named or (LAN in start.seeds and LAN in other.seeds)

    def group_of(self, start, among):
        """Return the processes that can meet one, directly or through those ``among``."""
        group = [start]
        for known in group:
            for other in among:
                is_linked = self.leads_to(known, other) or self.leads_to(other, known)
                if is_linked and other not in group:
                    group.append(other)
        return group

    def ways_to_holder(self, start):
        """Return the seeds that lead a process to the holder. Its own host counts as one."""
        return {*start.seeds, start.host} & {OLD, NAME, LAN} if self.has_holder else set()

    def is_stray(self, start):
        """Return whether a process finds neither the holder nor anybody who leads there."""
        earlier = [each for each in self.starts if each.at + HEAD_START <= start.at and each.stays]
        guides = [each for each in earlier if self.leads_to(start, each)]
        return not self.ways_to_holder(start) and all(map(self.is_stray, guides))

    def is_held_up(self, start, began):
        """Return whether the fault, which ``began`` then, can delay a process's own search."""
        if self.trouble is Trouble.NONE or start.at > began + self.seconds:
            return False
        return self.trouble not in OF_DNS or self.ways_to_holder(start) == {NAME}

    def find_loss(self, start, began, witnesses):
        """Return the listed case in which a process may miss the keys, or None.

        Args:
            start: The process.
            began: When the fault began, or infinity if it had not by the time of the read.
            witnesses: The processes that had met the holder by then.
        """
        if self.has_store and start.host == OLD:
            return None
        # The quorum is the holder's host, so a new process there makes it up without the keys.
        if self.quorum and all(each.host != OLD for each in self.starts):
            return None
        if self.trouble is Trouble.LATE_CRASH and began < math.inf:
            return Loss.PEER_FAILED
        group = self.group_of(start, self.starts)
        if self.quorum:
            is_misled = self.is_held_up(start, began) and any(map(self.is_stray, group))
            return Loss.CAME_FIRST if is_misled else None
        if start in witnesses:
            return Loss.CAME_FIRST if any(map(self.is_stray, group)) else None
        if self.is_stray(start):
            return Loss.CAME_FIRST
        if self.ways_to_holder(start) and not self.is_held_up(start, began):
            return None

        # From here on, the process depends on those that it meets.
        if any(map(self.is_stray, group)):
            return Loss.CAME_FIRST
        held_up = [each for each in group if self.is_held_up(each, began) and each not in witnesses]
        if not held_up or began == math.inf:
            return None
        if len(group) > 1 and any(each.writes_early for each in group):
            return Loss.WROTE_EARLY
        seconds = began + self.seconds - min(each.at for each in held_up)
        return self._find_loss_by_fault(group, held_up, seconds)

    def _find_loss_by_fault(self, group, held_up, seconds):
        if self.trouble is Trouble.NO_SUCH_NAME:
            return Loss.DNS_HIDES
        if self.trouble is not Trouble.DNS_DOWN:
            return Loss.HIDDEN if seconds >= SEED_SECONDS else None
        if len({each.host for each in group}) > 1:
            return Loss.VISITOR
        has_other_answer = any({*each.seeds} - {NAME, MUTE} for each in held_up)
        return Loss.DNS_HIDES if has_other_answer and seconds >= DNS_SECONDS else None

    def is_healthy(self, start):
        """Return whether a process has all that it needs to read, once the fault is over."""
        if start.crash_at < math.inf:
            return False
        group = self.group_of(start, [each for each in self.starts if each.stays])
        has_holder = self.trouble is not Trouble.LATE_CRASH and any(map(self.ways_to_holder, group))
        hosts = {each.host for each in group} | ({OLD} if has_holder else set())
        if self.quorum:
            return 2 * len(hosts & {*self.quorum}) > len(self.quorum)
        # A host that can look up no seed waits for DNS, unless another host joins it.
        neighbours = [each for each in self.starts if each.host == start.host]
        return len(hosts) > 1 or all(each.seeds != (MUTE,) for each in neighbours)


def draw_seeds(rng, host, usual):
    """Return the scene's usual seeds, with or without an odd one, or only odd ones."""
    odd = rng.choice([(DEAD,), (MUTE,), (SILENT,), (host,), (A, B, C), (rng.choice([A, B]),)])
    seeds = rng.choices([usual, (*usual, *odd), odd, ()], weights=[5, 3, 1, 1])[0]
    return tuple(dict.fromkeys(seeds))


def draw_starts(rng, hosts, usual):
    starts = []
    at = 0.0
    for number in range(rng.randint(2, 4)):
        host = rng.choice(hosts)
        kind = rng.choices(list(Kind), weights=[3, 1, 1])[0]
        neighbours = [each for each in starts if each.host == host]
        if kind is Kind.AGENT and (neighbours or host == OLD):  # its port is taken
            kind = Kind.WORKER
        if any(each.kind is Kind.AGENT and each.at == at for each in neighbours):
            at += HEAD_START
        seeds = draw_seeds(rng, host, usual)
        if kind is Kind.SCRIPT and neighbours and rng.random() < 0.7:
            seeds = ()
        mishap = rng.choices([(), ("crash_at",), ("pause_at",)], weights=[8, 1, 1])[0]
        times = {field: at + rng.choice([0.02, 0.3, 1.5]) for field in mishap}
        starts.append(Start(f"{kind.value}-{number}", kind, host, seeds, at, **times))
        at += rng.choice([0.0, 0.0, 0.5, 1.5, 3.0])
    return tuple(starts)


def draw_scene(rng):
    has_holder = rng.random() < 0.75
    if has_holder:
        trouble = rng.choices(list(Trouble), weights=[1, 5, 2, 2, 2, 1, 3, 1])[0]
        hosts = rng.choice([[A], [A, B], [A, B, C], [A, A, B, OLD]])
        usual = rng.choice([(OLD,), (OLD, A, B), (OLD, A, B), (NAME,), (LAN,)])
        quorum = (OLD,)
    else:
        trouble = rng.choice([Trouble.NONE, Trouble.NONE, *OF_DNS])
        hosts = [A, B, C]
        usual = rng.choice([(A, B, C), (A, B, C), (A,), (NAME,), (LAN,)])
        quorum = (A, B, C)

    seconds = rng.choice([3.0, 6.0, 6.0, 8.0, 15.0])
    if trouble in OF_DNS:
        usual = (NAME,)
        seconds = rng.choice([4.0, 12.0, 20.0, 70.0])
    elif trouble in LATE:
        seconds = rng.choice([7.0, 20.0])
    scene = Scene(
        draw_starts(rng, hosts, usual),
        has_holder=has_holder,
        has_store=rng.random() < 0.25,
        quorum=quorum if rng.random() < 0.2 else (),
        latency=0.05 if trouble in LATE else rng.choice([0.001, 0.001, 0.05]),
        trouble=trouble,
        seconds=0.0 if trouble is Trouble.NONE else seconds,
    )
    share = rng.choice([0.0, 0.5, 1.0])
    starts = [attrs.evolve(start, writes_early=rng.random() < share) for start in scene.starts]
    return attrs.evolve(scene, starts=tuple(starts))
