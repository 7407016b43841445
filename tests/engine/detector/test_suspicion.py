"""The suspicion timeout as a function of the evidence, and order-independent merging."""

import math
from itertools import permutations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from trio_gossip._model.config.settings import Config
from trio_gossip._model.config.validation import PACKET_BYTES_MIN
from trio_gossip._model.failures import Evidence
from trio_gossip._model.members import INCARNATION_MAX
from trio_gossip.codec import NativeCodec
from trio_gossip.codec.messages import ACCUSERS_MAX, AGE_MS_MAX
from trio_gossip.engine._detector.suspicion import (
    CONFIRMATIONS,
    SPARE_ACCUSERS,
    GradedSuspicion,
    SuspicionStage,
    classify,
)

SILENT, STALLED, REFUSED = Evidence.SILENT, Evidence.STALLED, Evidence.REFUSED
LAN = Config.lan(name="me")
CODEC = NativeCodec()

evidence = st.sampled_from(list(Evidence))
names = st.sampled_from([f"n{number}" for number in range(14)])
testimonies = st.lists(st.tuples(names, evidence), min_size=1, max_size=30)
wanted = st.integers(0, CONFIRMATIONS)
configs = st.sampled_from(
    [maker(name="me") for maker in (Config.lan, Config.fast, Config.safe, Config.wan, Config.local)]
)


def suspicion(*found, wanted=2, started=0.0, received=0.0):
    first, *rest = found
    made = GradedSuspicion(1, started, received, wanted, {"n0": first})
    for number, each in enumerate(rest, 1):
        made.confirm(f"n{number}", each)
    return made


def merged(testimony, wanted):
    (name, found), *rest = testimony
    made = GradedSuspicion(1, 0.0, 0.0, wanted, {name: found})
    for each in rest:
        made.confirm(*each)
    return made


# -- the evidence class -----------------------------------------------------------------


@pytest.mark.parametrize(
    ("found", "wanted", "expected"),
    [
        ([SILENT], 2, SILENT),
        ([STALLED], 2, STALLED),
        ([REFUSED], 2, SILENT),
        ([REFUSED], 1, SILENT),
        ([REFUSED], 0, REFUSED),
        ([STALLED], 0, STALLED),
        ([REFUSED, SILENT, SILENT], 2, SILENT),
        ([REFUSED, REFUSED], 2, REFUSED),
        ([REFUSED, REFUSED], 1, REFUSED),
        ([REFUSED, REFUSED, STALLED], 2, REFUSED),
        ([REFUSED, STALLED], 2, STALLED),
        ([SILENT, STALLED, SILENT], 2, STALLED),
    ],
)
def test_evidence_is_refused_with_two_refusals_and_stalled_with_one_connection(
    found, wanted, expected
):
    for order in permutations(found):
        assert classify({f"n{at}": each for at, each in enumerate(order)}, wanted) is expected


# -- the timeout ------------------------------------------------------------------------


def test_the_refused_timeout_is_independent_of_the_number_of_accusers():
    assert suspicion(REFUSED, REFUSED).duration(LAN, 0) == 1.0
    assert suspicion(*[REFUSED] * 5).duration(LAN, 0) == 1.0
    assert suspicion(REFUSED, wanted=0).duration(LAN, 0) == 1.0
    assert suspicion(REFUSED, REFUSED).duration(LAN, 3) == 4.0, "local health must scale it"


def test_solo_factor_scales_the_timeout_in_a_cluster_of_two():
    fast = Config.fast(name="me")
    assert suspicion(SILENT, wanted=0).duration(fast, 0) == pytest.approx(3.2)
    assert suspicion(STALLED, wanted=0).duration(fast, 1) == pytest.approx(8.0)
    assert suspicion(REFUSED, wanted=0).duration(fast, 0) == 0.5, "a closed port is exempt"


def test_the_timeout_falls_with_the_logarithm_of_the_accuser_count():
    times = [suspicion(*[SILENT] * count).duration(LAN, 0) for count in (1, 2, 3, 4, 5)]
    assert times[0] == 24.0
    assert times[1] == pytest.approx(24.0 - 20.0 * math.log(2) / math.log(3))
    assert times[2:] == [pytest.approx(4.0)] * 3
    times = [suspicion(*[SILENT] * count, wanted=1).duration(LAN, 0) for count in (1, 2, 3)]
    assert times == [24.0, pytest.approx(4.0), pytest.approx(4.0)]


@pytest.mark.long
@given(configs, wanted, st.lists(evidence, min_size=1, max_size=9), st.integers(0, 7))
def test_bad_health_never_shortens_the_timeout(config, wanted, found, health):
    made = suspicion(*found, wanted=wanted)
    assert made.duration(config, health) <= made.duration(config, health + 1)


@pytest.mark.long
@given(configs, wanted, testimonies, st.integers(0, 7), names)
def test_a_confirmation_of_the_same_class_never_extends_the_deadline(
    config, wanted, testimony, health, name
):
    made = merged(testimony, wanted)
    before, was = made.deadline(config, health), made.evidence
    made.confirm(name, SILENT)
    if made.evidence is was:
        assert made.deadline(config, health) <= before


@pytest.mark.long
@given(configs, wanted, st.integers(0, 7), st.lists(evidence, min_size=1, max_size=9))
def test_the_timeout_stays_between_its_class_floor_and_the_maximum(config, wanted, health, found):
    made = suspicion(*found, wanted=wanted)
    floors = {
        SILENT: config.floor_silent,
        STALLED: config.floor_stalled,
        REFUSED: config.floor_refused,
    }
    floor = floors[made.evidence] * (1 + health)
    most = max(config.max_factor, config.solo_factor)
    longest = most * max(floor, config.floor_silent * (1 + health))
    assert floor <= made.duration(config, health) <= longest + 1e-9


# -- merging ----------------------------------------------------------------------------


def test_accusers_are_bounded_with_extra_slots_for_refused_evidence():
    made = suspicion(*[SILENT] * 20)
    assert len(made.found) == CONFIRMATIONS + 1 + SPARE_ACCUSERS
    for number in range(20, 40):
        made.confirm(f"n{number}", REFUSED)
    assert len(made.found) == ACCUSERS_MAX
    assert made.evidence is REFUSED


def test_confirm_returns_true_only_for_a_significant_change():
    made = suspicion(SILENT)
    assert made.confirm("b", SILENT), "the first confirmation must count"
    assert not made.confirm("b", SILENT), "a repeated accusation must not count"
    assert made.confirm("c", SILENT), "the second confirmation must count"
    assert not made.confirm("d", SILENT), "a surplus confirmation must not count"
    assert made.confirm("d", STALLED), "a change of the evidence class must count"
    assert not made.confirm("d", SILENT), "weaker evidence must not count"
    assert not made.confirm("c", STALLED), "the evidence class is already STALLED"
    assert not made.confirm("e", REFUSED), "one closed port must not change the class"
    assert made.confirm("c", REFUSED), "a second closed port must change the class"


@pytest.mark.long
@given(wanted, st.dictionaries(names, evidence, min_size=1, max_size=9), st.randoms())
def test_merging_accusers_is_order_independent(wanted, found, rng):
    """This holds up to the number of accusers kept, and always for REFUSED evidence."""
    most = wanted + 1 + SPARE_ACCUSERS
    if len(found) > most:
        found = dict.fromkeys(found, REFUSED)
    items = list(found.items())
    one = merged(items, wanted)
    rng.shuffle(items)
    other = merged(items, wanted)
    assert one.found == other.found == found
    assert one.evidence is other.evidence
    assert one.deadline(LAN, 0) == other.deadline(LAN, 0)


@pytest.mark.long
@given(wanted, testimonies)
@settings(max_examples=200)
def test_merging_accusers_is_idempotent(wanted, testimony):
    made = merged(testimony, wanted)
    for _ in range(2):  # an accuser that was dropped may get a slot with REFUSED evidence
        for each in testimony:
            made.confirm(*each)
    before = dict(made.found)
    assert not any(made.confirm(*each) for each in testimony)
    assert made.found == before
    assert len(made.found) <= ACCUSERS_MAX


# -- the gossiped accusation ------------------------------------------------------------


def test_an_accusation_has_the_first_accuser_first_and_its_age_in_ms():
    made = suspicion(STALLED, SILENT, REFUSED, started=10.0)
    accusation = made.accusation("x", 11.2345)
    assert (accusation.name, accusation.accuser, accusation.evidence, accusation.age) == (
        "x",
        "n0",
        STALLED,
        1234,
    )
    assert dict(accusation.others) == {"n1": SILENT, "n2": REFUSED}
    assert made.accusation("x", 9.0).age == 0, "a clock change must not make the age negative"
    assert made.accusation("x", 1e9).age == AGE_MS_MAX


@pytest.mark.long
@given(wanted, testimonies, st.floats(0, 1e6))
def test_an_accusation_round_trips_with_all_its_accusers(wanted, testimony, age):
    made = merged(testimony, wanted)
    accusation = made.accusation("x", age)
    assert CODEC.unpack_untrusted(CODEC.pack([CODEC.encode(accusation)])) == [accusation]
    assert {accusation.accuser: accusation.evidence, **dict(accusation.others)} == made.found


def test_an_accusation_with_the_longest_names_fits_the_smallest_packet():
    """An accusation that is longer than a packet could never be sent."""
    made = GradedSuspicion(INCARNATION_MAX, 0.0, 0.0, 2, {"a" * 255: SILENT})
    for letter in "bcdefgh":
        made.confirm(letter * 255, SILENT if letter < "d" else REFUSED)
    accusation = made.accusation("x" * 255, 1e9)
    assert len(CODEC.pack([CODEC.encode(accusation)])) <= PACKET_BYTES_MIN
    assert accusation.others == (("d" * 255, REFUSED),), "the strongest evidence must come first"


def test_the_steps_list_only_the_stages_that_were_reached():
    made = suspicion(SILENT, started=10.0, received=12.0)
    made.stage = SuspicionStage.PRIVATE
    assert made.grounds(13.0).steps == (("suspected", 3.0),)
    made.probed = 9.0
    assert made.grounds(13.0).steps == (("probed", 4.0), ("suspected", 3.0))
    made.stage = SuspicionStage.FINAL_PING
    made.final = 12.5
    steps = made.grounds(13.0).steps
    assert steps == (("probed", 4.0), ("suspected", 3.0), ("told", 1.0), ("final_ping", 0.5))
    assert made.grounds(0.0).steps[0] == ("probed", 0.0)
    assert list(made.found) == ["n0"]
    assert made.grounds(13.0).testimony == (("n0", SILENT),)
