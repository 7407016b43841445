"""The detection times in docs/guides/failure_detection.md match seeded runs of the simulator."""

from __future__ import annotations

import random
import re

import attrs
import pytest

from tests.project.files import ROOT
from trio_gossip import Config, ContactLost, MemberFailed, MemberSuspected
from trio_gossip.testing import Simulation

pytestmark = pytest.mark.long

PAGE = (ROOT / "docs" / "guides/failure_detection.md").read_text()
PROFILES = ("lan", "fast", "safe", "wan", "local")
SEEDS = range(3)


def figures(pattern: str) -> list[float]:
    """Return the numbers at each ``#`` of a pattern that matches the page exactly once."""
    # A space also matches the border between two cells of a table.
    regex = pattern.replace(" ", r"[\s|]+").replace("#", r"(\d+(?:\.\d+)?)")
    (match,) = re.finditer(regex, PAGE)
    return [float(each) for each in match.groups()]


# The page is parsed on import, so that the quick tests also report a figure that was reworded.
TOLERANCES = {profile: figures(f"`{profile}` # s # s # to # s") for profile in PROFILES}
TWO_MEMBERS = {profile: figures(f"`{profile}` # s # to # s") for profile in PROFILES}
(CRASH_SECONDS,) = figures("all members know in about # s")
DISTANT_CRASH = figures("# s at a round-trip time of # ms")
HANG = figures("is declared failed after # to # s")
(CONTACT_LOST_SECONDS,) = figures("Within # s it gets")
(PATIENCE,) = figures("seconds, # s by default")
(SHORTENED_WAIT,) = figures("awareness_max=1` gives about # s")
(BOTH_PEERS_HANG,) = figures("2 of 3 processes hang about # s")
JOINT_FAILURES = {
    (victims, size, failure): figures(f"{victims} of {size} {failure} # to # s")
    for victims, size, failure in [
        (5, 10, "hosts vanish"),
        (2, 4, "hosts vanish"),
        (2, 3, "processes crash"),
        (7, 8, "processes crash"),
        (2, 3, "hosts vanish"),
    ]
}


def start(profile: str, size: int, seed: int, **links) -> tuple[Simulation, list[str]]:
    """Return a settled cluster at a random phase of its probes, and its names in random order."""
    default, config = Config.lan(name="x"), getattr(Config, profile)(name="x")
    changes = {
        field.alias: getattr(config, field.name)
        for field in attrs.fields(Config)
        if field.init and getattr(config, field.name) != getattr(default, field.name)
    }
    simulation, rng = Simulation(seed, **links), random.Random(seed)
    names = [f"n{number}" for number in range(size)]
    simulation.start_converged(names, **changes)
    simulation.run(8 + 3 * rng.random())
    rng.shuffle(names)
    return simulation, names


def times(simulation: Simulation, kind: type, *names: str) -> list[float]:
    """Return the times of such events at the named members, or at all running members."""
    return [
        time
        for name in names or simulation.processes
        for time, event in simulation.processes[name].events
        if isinstance(event, kind)
    ]


def detection_times(profile: str, size: int, *, victims=1, host=False, **links) -> list[float]:
    """Return, for each seed, the seconds until all survivors have declared all victims failed."""
    found = []
    for seed in SEEDS:
        simulation, names = start(profile, size, seed, **links)
        crashed = simulation.now
        for name in names[:victims]:
            simulation.crash(name, host=host)
        while len(times(simulation, MemberFailed)) < victims * (size - victims):
            assert simulation.now < crashed + 300
            simulation.run(0.5)
        found.append(max(times(simulation, MemberFailed)) - crashed)
    return found


def isolate_first(simulation: Simulation, names: list[str]) -> None:
    first, *others = names
    simulation.links.cut([pair for other in others for pair in ((first, other), (other, first))])


@pytest.mark.parametrize("profile", PROFILES)
def test_each_profile_tolerates_its_pause_and_outage_and_detects_a_vanished_host(profile):
    pause, outage, low, high = TOLERANCES[profile]
    for seed in SEEDS:
        simulation, names = start(profile, 3, seed)
        simulation.pause(names[0])
        simulation.run(pause)
        simulation.resume(names[0])
        simulation.run(10)
        isolate_first(simulation, names)
        simulation.run(outage)
        simulation.links.heal()
        simulation.run(5)
        assert not times(simulation, MemberFailed)
    for seconds in detection_times(profile, 3, host=True):
        assert low <= seconds <= high


@pytest.mark.parametrize("profile", PROFILES)
def test_a_crash_is_detected_immediately_among_three_members(profile):
    assert max(detection_times(profile, 3)) <= CRASH_SECONDS


@pytest.mark.parametrize("seed", SEEDS)
def test_the_detection_time_of_a_process_that_hangs_matches_the_docs(seed):
    low, high = HANG
    simulation, (victim, *others) = start("lan", 3, seed)
    paused = simulation.now
    simulation.pause(victim)
    simulation.run(high)
    verdicts = times(simulation, MemberFailed, *others)
    assert len(verdicts) == len(others)
    assert min(verdicts) - paused >= low


def test_a_crash_takes_longer_among_distant_members():
    seconds, round_trip = DISTANT_CRASH
    for found in detection_times("wan", 3, latency=round_trip / 2000):
        assert round(found, 1) == seconds


@pytest.mark.parametrize("profile", PROFILES)
def test_detection_times_with_two_members_match_the_docs(profile):
    crash, low, high = TWO_MEMBERS[profile]
    assert {round(seconds, 1) for seconds in detection_times(profile, 2)} == {crash}
    for seconds in detection_times(profile, 2, host=True):
        assert low <= seconds <= high


def test_two_members_declare_each_other_failed_when_their_link_is_cut():
    simulation, names = start("lan", 2, seed=0)
    isolate_first(simulation, names)
    simulation.run(6)
    assert all(times(simulation, MemberFailed, name) for name in names)


@pytest.mark.parametrize(("victims", "size", "failure"), JOINT_FAILURES)
def test_detection_times_of_simultaneous_failures_match_the_docs(victims, size, failure):
    low, high = JOINT_FAILURES[victims, size, failure]
    for seconds in detection_times("lan", size, victims=victims, host=failure == "hosts vanish"):
        assert low <= seconds <= high


@pytest.mark.parametrize("seed", SEEDS)
def test_the_wait_of_a_member_whose_two_peers_hang_matches_the_docs(seed):
    simulation, (survivor, *peers) = start("lan", 3, seed)
    paused = simulation.now
    for name in peers:
        simulation.pause(name)
    simulation.run(BOTH_PEERS_HANG + 5)
    waits = [time - paused for time in times(simulation, MemberFailed, survivor)]
    assert waits == pytest.approx([BOTH_PEERS_HANG] * 2, abs=5)


@pytest.mark.parametrize("seed", SEEDS)
def test_two_settings_shorten_the_wait_of_the_last_host(seed):
    simulation = Simulation(seed)
    simulation.start_converged(["a", "b", "c"], max_factor=1, awareness_max=1)
    simulation.run(10)
    for name in "bc":
        simulation.crash(name, host=True)
    simulation.run(SHORTENED_WAIT + 1)
    assert len(times(simulation, MemberFailed)) == 2


@pytest.mark.parametrize("seed", SEEDS)
def test_an_isolated_member_notices_quickly_and_withholds_its_suspicions(seed):
    simulation, names = start("lan", 3, seed)
    cut = simulation.now
    isolate_first(simulation, names)
    simulation.run(35)
    (lost,) = times(simulation, ContactLost, names[0])
    assert lost - cut <= CONTACT_LOST_SECONDS
    assert PATIENCE <= min(times(simulation, MemberSuspected, names[0])) - lost <= PATIENCE + 5
