"""Tests of the simulator: time, reproducible runs, links and a converged start."""

from __future__ import annotations

import inspect
import random
from typing import Any

import pytest

from tests.by_reference import ByReferenceCodec
from tests.testing.simulation.forming import cluster
from trio_gossip import Address, Config, ConfigError
from trio_gossip._model.events import MemberJoined
from trio_gossip._model.members import MemberState
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import Ack, Alive, StreamAck
from trio_gossip.engine import Engine
from trio_gossip.testing import LinkFaults, Simulation
from trio_gossip.testing.simulation.arguments import CALLS, COMMANDS
from trio_gossip.testing.simulation.links import Links, Spoiled
from trio_gossip.testing.simulation.process import EventQueue

CODEC = NativeCodec()


# -- time -------------------------------------------------------------------------------


def test_equal_times_run_in_the_order_of_scheduling() -> None:
    schedule = EventQueue()
    ran: list[str] = []
    schedule.at(1.0, ran.append, "first")
    schedule.at(1.0, ran.append, "second")
    schedule.at(0.5, ran.append, "early")
    schedule.run(2.0)
    assert ran == ["early", "first", "second"]
    assert (schedule.now, schedule.steps, len(schedule)) == (2.0, 3, 0)


def test_a_callback_scheduled_in_the_past_runs_at_the_current_time() -> None:
    schedule = EventQueue()
    schedule.run(5.0)
    times: list[float] = []
    schedule.at(1.0, lambda: times.append(schedule.now))
    schedule.run(6.0)
    assert times == [5.0]


def test_run_until_stops_as_soon_as_the_condition_holds() -> None:
    schedule = EventQueue()
    ran: list[int] = []
    for number in range(5):
        schedule.at(float(number), ran.append, number)
    assert schedule.run_until(lambda: len(ran) == 3, 10.0)
    assert schedule.now == 2.0
    assert not schedule.run_until(lambda: False, 10.0)
    assert (schedule.now, ran) == (10.0, [0, 1, 2, 3, 4])


# -- reproducible runs -----------------------------------------------------------------


@pytest.mark.long
def test_the_run_digest_is_determined_by_the_seed() -> None:
    digests = []
    for seed in (7, 7, 8):
        simulation = cluster("a", "b", "c", seed=seed, loss=0.1, tail=0.1)
        simulation.crash("b")
        simulation.run(20.0)
        digests.append(simulation.digest())
    assert digests[0] == digests[1] != digests[2]


@pytest.mark.long
def test_the_by_reference_codec_gives_the_same_events_as_the_native_codec() -> None:
    events_by_codec = []
    for codec in (None, ByReferenceCodec()):
        simulation = cluster("a", "b", "c", "d", codec=codec, loss=0.1)
        simulation.do("a", "broadcast", b"hello")
        simulation.crash("d")
        simulation.run(60.0)
        events_by_codec.append([list(process.events) for process in simulation.processes.values()])
    assert events_by_codec[0] == events_by_codec[1]


def test_the_by_reference_codec_parses_real_bytes() -> None:
    simulation = cluster("a", "b", codec=ByReferenceCodec())
    simulation.inject("a", b"garbage", Address("stranger", 1))
    assert simulation.processes["a"].engine.statistics().counters["packet_shape"] == 1
    decoder = ByReferenceCodec().stream_decoder(accepted=True)
    assert decoder.feed_untrusted(CODEC.encode_frame(StreamAck(7))) == [StreamAck(7)]


# -- links ------------------------------------------------------------------------------


def links_with(**faults: object) -> Links:
    return Links(random.Random(1), LinkFaults(**faults))


def fates(links: Links, count: int = 2000) -> list[object]:
    return [links.fate("a", "b", b"x" * 50, 10.0) for _ in range(count)]


@pytest.mark.parametrize(
    ("fault", "low", "high"),
    [("loss", 0.2, 0.4), ("duplicate", 0.2, 0.4), ("reorder", 0.2, 0.4), ("tail", 0.2, 0.4)],
)
def test_each_fault_occurs_at_about_its_configured_rate(
    fault: str, low: float, high: float
) -> None:
    links = links_with(**{fault: 0.3})
    fates(links)
    assert low < links.injected[fault] / 2000 < high
    assert set(links.injected) == {fault}, "no other fault may be injected"


def test_losses_come_in_bursts() -> None:
    links = links_with(burst=0.02, burst_packets=10.0)
    lost = [fate == "burst" for fate in fates(links)]
    begins = sum(now and not before for before, now in zip([False, *lost], lost, strict=False))
    assert begins > 10
    assert 5.0 < sum(lost) / begins < 15.0


def test_corrupted_packets_are_marked_and_truncated_packets_are_shorter() -> None:
    spoiled = [fate[0][1] for fate in fates(links_with(corrupt=1.0), 50)]
    assert all(type(data) is Spoiled and len(data) == 50 for data in spoiled)
    short = [fate[0][1] for fate in fates(links_with(truncate=1.0), 50)]
    assert all(len(data) < 50 for data in short)


def test_a_packet_above_the_mtu_vanishes() -> None:
    assert fates(links_with(mtu=49), 1) == ["mtu"]
    assert fates(links_with(mtu=50), 1) != ["mtu"]


def test_overlapping_cuts_must_each_be_mended() -> None:
    links = links_with()
    links.cut([("a", "b")])
    links.cut([("a", "b"), ("b", "a")])
    links.mend([("a", "b")])
    assert links.is_cut("a", "b")
    assert links.is_severed("b", "a")
    links.mend([("a", "b"), ("b", "a")])
    assert not links.is_severed("a", "b")
    assert not isinstance(links.fate("a", "b", b"x", 0.0), str)


def test_a_clogged_link_delays_packets_and_streams_until_the_clog_ends() -> None:
    links = links_with()
    links.clog([("a", "b")], 12.0)
    assert links.fate("a", "b", b"x", 10.0)[0][0] == 12.0
    assert links.fate("b", "a", b"x", 10.0)[0][0] < 11.0
    assert links.stream_delay("a", "b", 10.0) == 2.0


def test_one_direction_can_have_faults_of_its_own() -> None:
    links = links_with()
    links.change_one("a", "b", loss=1.0)
    assert links.fate("a", "b", b"x", 0.0) == "loss"
    assert links.fate("b", "a", b"x", 0.0) != "loss"
    links.heal()
    assert links.fate("a", "b", b"x", 0.0) != "loss"


@pytest.mark.parametrize(
    "faults",
    [
        {"loss": 1.5},
        {"loss": "x"},
        {"loss": True},
        {"loss": float("nan")},
        {"latency": (2.0, 1.0)},
        {"latency": -1},
        {"latency": (1, 2, 3)},
        {"latency": "ab"},
        {"latency": None},
        {"mtu": -1},
        {"mtu": 0.5},
        {"burst_packets": 0},
        {"burst_packets": float("inf")},
        {"hold": 10**400},
    ],
)
def test_an_invalid_fault_setting_is_rejected(faults: dict[str, object]) -> None:
    with pytest.raises(ValueError, match="must be"):
        Simulation(1, **faults)


@pytest.mark.parametrize("pairs", [("a", "b"), "ab", ["ab"], [("a",)], [("a", "b", "c")], [(1, 2)]])
def test_malformed_link_directions_are_rejected_and_cut_nothing(pairs: Any) -> None:
    links = cluster("a", "b").links
    for call in (links.cut, links.mend, lambda pairs: links.clog(pairs, 9.0)):
        with pytest.raises(TypeError, match="expected a list of directions"):
            call(pairs)
    assert not links.cut_pairs


def test_a_single_number_gives_a_fixed_latency() -> None:
    assert LinkFaults(latency=5) == LinkFaults(latency=(5, 5))
    simulation = cluster("a", "b")
    simulation.links.change(latency=0.5)
    assert simulation.links.fate("a", "b", b"x", 1.0) == [(1.5, b"x")]


def test_a_corrupted_packet_that_still_decodes_is_dropped_as_a_bad_checksum() -> None:
    simulation = cluster("a", "b")
    good = CODEC.pack([CODEC.encode(Ack(1))])
    before = simulation.processes["a"].engine.statistics().counters
    simulation._runtime.arrive(simulation.processes["a"], Spoiled(good), Address("x", 1))
    simulation._runtime.arrive(simulation.processes["a"], Spoiled(b"nonsense"), Address("x", 1))
    after = simulation.processes["a"].engine.statistics().counters
    changed = {key for key in after if after[key] != before.get(key)}
    assert changed == {"packet_shape"}
    assert simulation.injected["checksum"] == 1


# -- a converged start ------------------------------------------------------------------


@pytest.mark.long
def test_a_converged_start_sends_only_probes_and_handles_a_crash_and_rejoin() -> None:
    simulation = Simulation(1)
    names = [f"n{number}" for number in range(20)]
    simulation.start_converged(names)
    assert simulation.agree()
    simulation.run(10.0)
    assert simulation.agree()
    packets = sum(process.packets_sent for process in simulation.processes.values())
    assert packets <= 20 * 10 * 4 + 80, "only the pings and acks of two probe loops may be sent"
    simulation.crash("n3")
    assert simulation.run_until(simulation.agree, 60.0)
    simulation.start("n3")
    simulation.join("n3", "n5")
    assert simulation.run_until(simulation.agree, 60.0)
    assert all(
        process.engine.member("n3").state is MemberState.ALIVE
        for process in simulation.processes.values()
    )
    assert len(simulation.processes["n0"].seen(MemberJoined)) >= 2


def test_start_rejects_an_invalid_setting_and_accepts_a_config() -> None:
    simulation = Simulation(1)
    with pytest.raises(ConfigError):
        simulation.start("a", probe_timeout=-1.0)
    simulation.start("a", config=Config.wan(name="a"))
    assert simulation.processes["a"].config.probe_interval == 5.0


def test_one_config_starts_many_members_with_their_own_names_and_overrides() -> None:
    """Each member gets its own name, not the config's, and overrides apply on top of the config."""
    simulation = Simulation(1)
    template = Config.wan(name="template")
    for name in ("a", "b"):
        process = simulation.start(name, config=template, probe_interval=9.0)
        assert process.name == process.engine.local.name == name
        assert process.config == Config.wan(name=name, probe_interval=9.0)


@pytest.mark.long
def test_the_cluster_converges_after_a_forged_alive_for_an_unknown_member() -> None:
    simulation = cluster("a", "b")
    forged = Alive(5, "ghost", Address("h-ghost", 7946), b"", bytes((1, 1, 1, 0, 0, 0)))
    simulation.inject("a", CODEC.pack([CODEC.encode(forged)]), Address("h-ghost", 7946))
    simulation.run(60.0)
    assert simulation.agree(), "the forged member never responds, so it must have failed"
    assert simulation.injected["hostile"] == 1


# -- arguments -------------------------------------------------------------------------


@pytest.mark.parametrize(
    "call",
    [
        lambda world: world.run(-1),
        lambda world: world.run(float("nan")),
        lambda world: world.run(float("inf")),
        lambda world: world.run("x"),
        lambda world: world.run_until(lambda: False, -1.0),
        lambda world: world.run_until(lambda: False, float("inf")),
        lambda world: world.at(float("nan"), lambda: None),
        lambda world: world.slow("a", -1),
        lambda world: world.skew("a", rate=0.0),
        lambda world: world.skew("a", jump=-1.0),
    ],
)
def test_invalid_durations_and_clock_skews_are_rejected_without_effect(call) -> None:
    simulation = cluster("a", "b")
    before = simulation.now, simulation.digest()
    with pytest.raises(ValueError, match=r"must be (0 or more seconds|above 0), not"):
        call(simulation)
    simulation.run(0)
    assert (simulation.now, simulation.digest()) == before


def test_do_and_command_reject_unlisted_engine_methods() -> None:
    simulation = cluster("a", "b")
    for call in ("members", "__init__", "_table", "ping", "brodcast", 5):
        with pytest.raises(ValueError, match=r"do\(\) accepts broadcast, send, update_meta, "):
            simulation.do("a", call)
    for call in ("broadcast", "new_exchange", "nothing", None):
        with pytest.raises(
            ValueError, match=r"command\(\) accepts join, leave, ping, send_reliable"
        ):
            simulation.command("a", call)
    assert simulation.processes["a"].tokens == 0, "a rejected command must not consume a token"


@pytest.mark.parametrize(
    ("call", "arguments", "message"),
    [
        ("broadcast", ("text",), "broadcast takes bytes, not 'text'"),
        ("broadcast", (bytearray(b"x"),), "broadcast takes bytes, not bytearray(b'x')"),
        ("broadcast", (), "broadcast takes 1 argument (bytes), not 0"),
        ("update_meta", (None,), "update_meta takes bytes, not None"),
        ("send", (b"b", b"x"), "send takes str, not b'b'"),
        ("send", ("b",), "send takes 2 arguments (str, bytes), not 1"),
        ("handle_timeout", (1.0,), "handle_timeout takes 0 arguments, not 1"),
    ],
)
def test_do_validates_its_arguments_even_for_a_paused_process(
    call: str, arguments, message: str
) -> None:
    simulation = cluster("a", "b")
    simulation.pause("a")
    with pytest.raises(TypeError) as caught:
        simulation.do("a", call, *arguments)
    assert str(caught.value) == message


def test_command_rejects_a_payload_that_is_not_bytes() -> None:
    with pytest.raises(TypeError, match="send_reliable takes bytes, not 'x'"):
        cluster("a", "b").command("a", "send_reliable", "b", "x")


@pytest.mark.parametrize("table", [CALLS, COMMANDS])
def test_the_call_and_command_tables_match_the_engine_signatures(table) -> None:
    for call, types in table.items():
        parameters = inspect.signature(getattr(Engine, call)).parameters.values()
        positional = [each for each in parameters if each.kind is each.POSITIONAL_OR_KEYWORD]
        given = [each for each in positional if each.default is each.empty]
        assert len(given) - 1 == len(types), call
        keywords = {each.name for each in parameters if each.kind is each.KEYWORD_ONLY}
        assert ("token" in keywords) == (table is COMMANDS)


@pytest.mark.parametrize("seed", ["x", 1.0, None, True])
def test_a_non_integer_seed_is_rejected(seed: object) -> None:
    with pytest.raises(TypeError, match="seed must be an integer, not"):
        Simulation(seed)
