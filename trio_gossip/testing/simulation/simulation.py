"""The simulator's public interface: :class:`Simulation`, a whole cluster in virtual time."""

from __future__ import annotations

import random
import zlib
from collections import Counter
from functools import partial
from ipaddress import IPv4Address
from typing import TYPE_CHECKING, Any, Final

import attrs

from trio_gossip._model.addresses import PORT_DEFAULT, Address
from trio_gossip._model.config.settings import Config
from trio_gossip._model.errors import ConfigError, LocalProtocolError
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.members import Member, MemberState
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._services import KEYS_SERVICE, STATE_SERVICE
from trio_gossip.engine import Engine
from trio_gossip.services._keys.removal import check_nobody_failed
from trio_gossip.services._serf.service import Serf
from trio_gossip.services._state.commands import StateWrite
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.service import State
from trio_gossip.testing.simulation.arguments import (
    CALLS,
    COMMANDS,
    check_call,
    check_rate,
    check_seconds,
    check_seed,
    key_command,
)
from trio_gossip.testing.simulation.fault_log import Excuses, FaultLog
from trio_gossip.testing.simulation.links import LinkFaults, Links
from trio_gossip.testing.simulation.observers import Hooks, Observer, WatchedTable
from trio_gossip.testing.simulation.process import EventQueue, Process
from trio_gossip.testing.simulation.runtime import Runtime, SealedRuntime
from trio_gossip.testing.simulation.sharing import SharedTable, TableBase
from trio_gossip.testing.trace import Trace

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from trio_gossip.codec import Codec
    from trio_gossip.engine.membership._table import Membership
    from trio_gossip.engine.outputs import Output
    from trio_gossip.testing.simulation.sealing import NodeSeal, Sealing

WALL_CLOCK: Final = 1_700_000_000
"""Unix time at virtual time zero. Initial incarnations are derived from it."""

PACKET_LIMIT: Final = 1400
"""Default maximum packet size of a process, in bytes."""


_PRIVATE: Final = int(IPv4Address("10.0.0.0"))


class Simulation:
    """A deterministic discrete-event simulation of a cluster of sans-IO engines.

    Bytes travel over simulated links, time is virtual, and all randomness derives from the seed. A
    run depends only on the library version, the seed and the calls made on the simulation. It is
    identical on every platform and for every ``PYTHONHASHSEED``.

    Each member's host is derived from its name: by default, ``"a"`` listens on ``h-a:7946``.
    Processes that have ended are kept in :attr:`graves`.

    Args:
        seed: The seed for all randomness in the links and engines.
        trace: The trace that records the run. By default only a digest is kept.
        codec: The codec shared by all engines that use the native wire format. An engine with a
            different ``wire`` setting has its own codec.
        sealing: Encryption for all packets and streams, such as
            ``trio_gossip.testing.sealed.NativeSealing``. By default nothing is encrypted.
        faults: The faults of all links, as keyword arguments of :class:`LinkFaults`.

    Raises:
        TypeError: The seed is not an integer, or a fault does not exist.
        ValueError: A fault's value is out of range.
    """

    def __init__(
        self,
        seed: int = 0,
        *,
        trace: Trace | None = None,
        codec: Codec | None = None,
        sealing: Sealing | None = None,
        **faults: Any,
    ) -> None:
        check_seed(seed)
        self.seed = seed
        self.trace = Trace(keep=0) if trace is None else trace
        self.processes: dict[str, Process] = {}
        self.graves: list[Process] = []
        self.schedule = EventQueue()
        self.links = Links(
            random.Random(f"{seed} links"), LinkFaults(**faults), self._links_changed
        )
        self.excuses = Excuses(self.schedule)
        self.befallen = FaultLog(self.schedule)
        self.hooks = Hooks()
        self._clocks_ahead: dict[str, float] = {}
        self.deleted_shared: set[str] = set()
        """The shared keys that an application has requested to delete."""
        self.wall_offset = 0.0
        """The wall clock error, in seconds, of processes that are started from now on."""
        self._codec = codec or NativeCodec()
        self.sealing = sealing
        kind = Runtime if sealing is None else SealedRuntime
        self._runtime = kind(
            self.schedule,
            self.links,
            self.hooks,
            self.trace,
            self._codec,
            seed=seed,
            left=self._has_left,
        )
        self._links_changed()
        self._rng = random.Random(f"{seed} engines")
        self._starts: Counter[str] = Counter()

    # -- time ---------------------------------------------------------------------------

    @property
    def now(self) -> float:
        """Return the virtual seconds since the simulation started."""
        return self.schedule.now

    @property
    def steps(self) -> int:
        """Return the number of scheduled actions that have run."""
        return self.schedule.steps

    @property
    def injected(self) -> Counter[str]:
        """Return the number of times that each kind of fault actually affected traffic."""
        return self.links.injected

    def run(self, seconds: float) -> None:
        """Run the simulation for ``seconds`` of virtual time.

        Raises:
            ValueError: ``seconds`` is negative or not finite.
        """
        check_seconds("seconds", seconds)
        self.schedule.run(self.now + seconds)

    def run_until(self, done: Callable[[], bool], limit: float) -> bool:
        """Run until ``done()`` is true, for at most ``limit`` seconds, and return whether it is.

        Raises:
            ValueError: The limit is negative or not finite.
        """
        check_seconds("limit", limit)
        return self.schedule.run_until(done, self.now + limit)

    def at(self, delay: float, action: Callable[[], None]) -> None:
        """Schedule ``action`` to be called after ``delay`` virtual seconds, during a run.

        Raises:
            ValueError: The delay is negative or not finite.
        """
        check_seconds("delay", delay)
        self.schedule.after(delay, action)

    def observe(self, observer: Observer) -> None:
        """Call ``observer`` at every step from now on. Add it before starting any process."""
        self.hooks.add(observer)

    def digest(self) -> str:
        """Return a hexadecimal hash of the trace, which is equal for identical runs."""
        return self.trace.digest()

    # -- starting and ending processes --------------------------------------------------

    def start(
        self,
        name: str,
        *,
        address: Address | None = None,
        config: Config | None = None,
        incarnation: int | None = None,
        packet_limit: int = PACKET_LIMIT,
        **changes: Any,
    ) -> Process:
        """Start a process that knows no other members.

        Args:
            name: The member's name, which no running process may have.
            address: The listening address, which no running process may use.
            config: The member's settings, whose name is ignored. Defaults to the LAN profile.
            incarnation: The initial incarnation. By default it is derived from the wall clock, as
                in a real process.
            packet_limit: The maximum size of the process's packets, in bytes.
            changes: Settings that override ``config``.

        Raises:
            ValueError: The name or the address is in use.
            ConfigError: A setting is invalid.
        """
        config = attrs.evolve(config or Config.lan(name=name), name=name, **changes)
        first = incarnation or self._first_incarnation()
        table = WatchedTable() if self.hooks.changed else None
        rng = random.Random(self._rng.getrandbits(64))
        process = self._create(
            config,
            address or address_of(name, config.wire),
            first,
            packet_limit,
            rng=rng,
            table=table,
        )
        if table is not None:
            table.watch(process, self.hooks.changed)
        self._runtime.turn(process, process.engine.start)
        return process

    def start_converged(self, names: Sequence[str], **changes: Any) -> list[Process]:
        """Start processes that already know each other, as in a long-stable cluster.

        The processes share one copy-on-write membership table, so that thousands fit into memory.
        They do not report changes of table entries to :meth:`Observer.changed`.

        Raises:
            ValueError: A name is in use or repeated, or there are no names.
        """
        first = self._first_incarnation()
        life = self._lifetime_id()
        members = [
            Member(name, address_of(name), MemberState.ALIVE, first, life=life) for name in names
        ]
        base = TableBase.of(members, now=self.now)
        started: list[Process] = []
        for member in members:
            rng = random.Random(self._rng.getrandbits(64))
            config = Config.lan(name=member.name, **changes)
            process = self._create(
                config, member.address, first, PACKET_LIMIT, rng=rng, table=SharedTable(base, rng)
            )
            self._runtime.turn(process, partial(process.engine.start, known=True))
            started.append(process)
        return started

    def _first_incarnation(self) -> int:
        return WALL_CLOCK + int(self.now + self.wall_offset)

    def _lifetime_id(self) -> int:
        """Return the lifetime ID for a new process. It differs even after an instant restart."""
        return int(1e6 * (WALL_CLOCK + self.now)) + len(self.graves)

    def _create(
        self,
        config: Config,
        address: Address,
        incarnation: int,
        packet_limit: int,
        *,
        rng: random.Random,
        table: Membership | None,
    ) -> Process:
        name = config.name
        if config.quorum:
            raise ConfigError("a Simulation has no readiness, and so no quorum: use GossipNetwork")
        if name in self.processes:
            raise ValueError(f"{name} is already running")
        if address in self._runtime.at:
            raise ValueError(f"{self._runtime.at[address].name} is already listening at {address}")
        seal = self._seal(name)
        state = self._state(config)
        limit = packet_limit - (0 if seal is None else seal.overhead)
        engine = Engine(
            config,
            address,
            rng=rng,
            packet_limit=limit,
            incarnation=incarnation,
            codec=self._codec if config.wire == "native" else None,
            table=table,
            services=(
                state,
                *(() if seal is None else seal.services),
                *((Serf(),) if config.wire == "serf" else ()),
            ),
            watches=True,
            life=self._lifetime_id(),
        )
        process = Process(
            name, address, engine, config, incarnation, self.now, state, limit, seal=seal
        )
        self.processes[name] = process
        self._runtime.at[address] = process
        self._runtime.evidence.appeared(process)
        self._runtime.record("start", name, str(address), f"incarnation {incarnation}")
        for hook in self.hooks.started:
            hook(process)
        return process

    def _state(self, config: Config) -> State:
        """Create a process's versioned state, using the wall clock offset at its start."""
        ahead = self._clocks_ahead
        name = config.name
        ahead[name] = self.wall_offset
        return State.of(config, lambda: int(1000 * (WALL_CLOCK + self.now + ahead[name])))

    def set_clock(self, name: str, ahead: float) -> None:
        """Set a running member's wall clock ``ahead`` seconds ahead, or correct it with 0."""
        self._clocks_ahead[name] = ahead
        self.do(name, "clock_set")

    def _seal(self, name: str) -> NodeSeal | None:
        """Create the encryption state for a member's next process, with its own random source."""
        if self.sealing is None:
            return None
        self._starts[name] += 1
        entropy = random.Random(f"{self.seed} sealing {name} {self._starts[name]}")

        def clock() -> float:
            process = self.processes.get(name)
            return self.now if process is None else process.clock(self.now)

        return self.sealing.begin(name, entropy, clock)

    def crash(self, name: str, *, host: bool = False) -> Process:
        """Kill a process as SIGKILL does, without a leave message.

        Its streams break, and its host refuses further connections and packets.

        Args:
            name: The member's name.
            host: If true, take the host down too. The host then sends no refusals and its streams
                stall, until a process starts at the same address.

        Raises:
            ValueError: No running process has that name.
        """
        process = self._running(name)
        self.befallen.once("host gone" if host else "killed", name)
        if host:
            self._runtime.record("fault", name, "", "host gone")
            self._runtime.evidence.host_gone(process.address)
        return self._end(process, "crash", silent=host)

    def break_idle_streams(self, *, in_order: bool = False) -> None:
        """Break all idle streams at the same instant, and notify both ends.

        Args:
            in_order: If true, close the streams cleanly, as a proxy with an idle timeout does. This
                looks as if the peer's process had exited. Otherwise reset them, as a firewall does.
        """
        self.befallen.once("links", "")
        self._runtime.record("fault", "", "", "idle streams break")
        failure = DialFailure.ENDED if in_order else DialFailure.RESET
        self.links.injected["idle_cut"] += self._runtime.pipes.break_idle(failure)

    def _links_changed(self) -> None:
        self.befallen.links_changed(self.links, list(self.processes))
        self._runtime.pipes.links_changed()

    def _has_left(self, process: Process) -> None:
        if process.running:
            self._end(process, "left")

    def _end(self, process: Process, how: str, *, silent: bool = False) -> Process:
        process.running = False
        process.ended_at = self.now
        for what in ("paused", "slow", "skewed"):
            self.befallen.ends(what, process.name)
        if process.seal is not None:
            process.seal.save()
        del self.processes[process.name]
        del self._runtime.at[process.address]
        self.graves.append(process)
        self._runtime.record("end", process.name, "", how)
        self._runtime.pipes.end_of(process, silent=silent)
        for hook in self.hooks.ended:
            hook(process, how)
        return process

    # -- process faults -----------------------------------------------------------------

    def pause(self, name: str) -> None:
        """Pause a process as SIGSTOP does: its packets queue up, and its timers will fire late."""
        self._running(name).paused = True
        self.befallen.begins("paused", name)
        self._runtime.record("fault", name, "", "paused")

    def resume(self, name: str) -> None:
        """Resume a paused process. It handles its queued inputs first, then its overdue timers."""
        self._runtime.record("fault", name, "", "resumed")
        self.befallen.ends("paused", name)
        self._runtime.resume(self._running(name))

    def slow(self, name: str, turn_seconds: float, *, inbox_limit: int | None = None) -> None:
        """Make each turn of a process's engine take ``turn_seconds``; 0.0 restores full speed.

        Raises:
            ValueError: The duration is negative, or the process is not running.
        """
        check_seconds("turn_seconds", turn_seconds)
        process = self._running(name)
        process.turn_seconds = turn_seconds
        if turn_seconds:
            self.befallen.begins("slow", name)
        else:
            self.befallen.ends("slow", name)
        if inbox_limit is not None:
            process.inbox_limit = inbox_limit
        self._runtime.record("fault", name, "", f"a turn takes {turn_seconds} s")

    def skew(self, name: str, *, rate: float | None = None, jump: float = 0.0) -> None:
        """Change the rate of a process's monotonic clock, or move it forward by ``jump`` seconds.

        Raises:
            ValueError: The clock would stop or run backwards, or the process is not running.
        """
        check_seconds("jump", jump)
        check_rate(rate)
        process = self._running(name)
        self.befallen.begins("skewed", name)
        process.set_clock(self.now, rate=rate, jump=jump)
        self._runtime.record("fault", name, "", f"clock rate {rate} jump {jump}")
        process.wake_at = float("inf")
        self._runtime.wake(process)

    # -- commands -----------------------------------------------------------------------

    def join(self, name: str, *seeds: str | Address) -> list[int]:
        """Make a process join through ``seeds``, and return tokens for :attr:`Process.results`."""
        return [self.command(name, "join", self._address(seed)) for seed in seeds]

    def leave(self, name: str) -> int:
        """Start a graceful leave and return its token. The process ends once it has left."""
        process = self._running(name)
        # Set the token first: with no peers to notify, the leave completes within the same turn.
        process.leave_token = process.tokens + 1
        return self.command(name, "leave")

    def command(self, name: str, call: str, *arguments: object) -> int:
        """Give an engine a command that completes later, such as ``ping``, and return its token.

        Raises:
            ValueError: The command is not in ``COMMANDS``, or the process is not running.
            TypeError: The arguments have the wrong number or types. Payloads must be bytes.
        """
        check_call("command", COMMANDS, call, arguments)
        process = self._running(name)
        return self._submit_command(process, getattr(process.engine, call), *arguments)

    def do(self, name: str, call: str, *arguments: object) -> None:
        """Call an engine method, such as ``broadcast``, ``update_meta`` or ``send``.

        Raises:
            ValueError: The method is not in ``CALLS``, or the process is not running.
            TypeError: The arguments have the wrong number or types. Payloads must be bytes.
        """
        check_call("do", CALLS, call, arguments)
        process = self._running(name)
        self._runtime.give(process, getattr(process.engine, call), *arguments)

    def write(self, name: str, key: str, value: bytes | None, *, shared: bool = False) -> int:
        """Write a key of a process's own state, or of shared state, and return the token.

        A value of None deletes the key.

        Raises:
            ValueError: The process is not running.
            LocalProtocolError: The key or value is too long, the store is full, or the member has
                left.
        """
        process = self._running(name)
        write = StateWrite(Scope.SHARED if shared else Scope.STATE, key, value)
        before = process.wrote.copy()
        if not shared:
            process.wrote[key] = value
        elif value is None:
            self.deleted_shared.add(key)
        try:
            return self._submit_command(process, process.engine.call_service, STATE_SERVICE, write)
        except LocalProtocolError:
            process.wrote = before
            raise

    def keys(
        self, name: str, operation: str, secret: bytes = b"", *, leaked: bool | None = None
    ) -> int:
        """Make a process list or change the whole cluster's encryption keys; return the token.

        Args:
            name: The name of the process.
            operation: ``"list"``, ``"install"``, ``"use"`` or ``"remove"``.
            secret: The key. ``"use"`` and ``"remove"`` also accept the key's ID, and ``"list"``
                needs no key.
            leaked: As for :meth:`.ClusterKeys.remove`.

        Raises:
            KeyChangeError: A removal without ``leaked`` is refused, because a member has failed.
            ValueError: The operation is unknown, the key is invalid, the process is not running, or
                the cluster is not encrypted.
            LocalProtocolError: The member has left.
        """
        process = self._running(name)
        if process.seal is None:
            raise ValueError("the cluster is not encrypted; pass sealing= to Simulation")
        command = key_command(operation, secret, process.seal.identify, leaked=leaked)
        if operation == "remove" and leaked is None:
            check_nobody_failed(command.key, process.engine.members(all=True))
        process.key_tokens[process.tokens + 1] = self.now
        return self._submit_command(process, process.engine.call_service, KEYS_SERVICE, command)

    def _submit_command(
        self, process: Process, method: Callable[..., list[Output]], *arguments: object
    ) -> int:
        process.tokens += 1
        token = process.tokens
        self._runtime.give(process, partial(method, token=token), *arguments)
        return token

    def inject(self, name: str, data: bytes, source: Address) -> None:
        """Deliver an arbitrary packet from ``source`` to a process now, bypassing the links."""
        self.links.injected["hostile"] += 1
        self._runtime.arrive(self._running(name), data, source)

    def note(self, kind: str, names: Iterable[str] = (), text: str = "") -> None:
        """Record an action of the test in the trace, and report it to the observers."""
        members = tuple(names)
        self._runtime.record("fault", ",".join(members), "", f"{kind} {text}".rstrip())
        for hook in self.hooks.injected:
            hook(kind, members)

    # -- views --------------------------------------------------------------------------

    def agree(self) -> bool:
        """Return whether all running processes have identical views of exactly those processes."""
        if any(process.engine.active != len(self.processes) for process in self.processes.values()):
            return False  # the common case, so keep it cheap: this is called after every step
        running = set(self.processes)
        views: set[frozenset[object]] = set()
        for process in self.processes.values():
            members = process.engine.members()
            if {member.name for member in members} != running:
                return False
            views.add(frozenset(members))
            if len(views) > 1:
                return False
        return True

    def _running(self, name: str) -> Process:
        process = self.processes.get(name)
        if process is None:
            raise ValueError(f"{name} is not running")
        return process

    def _address(self, seed: str | Address) -> Address:
        if isinstance(seed, Address):
            return seed
        process = self.processes.get(seed)
        return address_of(seed) if process is None else process.address


def address_of(name: str, wire: str = "native") -> Address:
    """Return a member's default address: an IP address if the wire format has no host names."""
    host = f"h-{name}"
    if wire != "native":
        host = str(IPv4Address(_PRIVATE + zlib.crc32(name.encode()) % 2**24))
    return Address(host, PORT_DEFAULT)
