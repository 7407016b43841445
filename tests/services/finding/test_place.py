"""The decisions of a search and the beacon format, without I/O."""

import random

import pytest

from trio_gossip import LocalProtocolError, RemoteProtocolError
from trio_gossip._model.seeds import NEAR_PORTS, member_ports, parse_seed, seed_texts
from trio_gossip.codec import DecodeError, NativeCodec
from trio_gossip.codec._beacon import (
    Beacon,
    Kinship,
    encode_query,
    parse_response_untrusted,
    respond_untrusted,
    signposts_of,
)
from trio_gossip.services._finding.place import REDIAL_SECONDS_MAX, Place, Refusal

PORTS = member_ports()
FIRST, NEAR, FAR = PORTS[0], PORTS[NEAR_PORTS - 1], PORTS[NEAR_PORTS]
NONCE, SHOP, BANK, UNNAMED = b"12345678", b"shop", b"bank", bytes(4)
REJECTION = RemoteProtocolError("wrong key")
NO_LABEL = (b"", b"")
READY = Beacon(Kinship.SAME, True, b"token-01", 5000)


@pytest.mark.parametrize(
    ("asker", "responder", "expected"),
    [
        ((SHOP, NO_LABEL), (SHOP, NO_LABEL), READY),
        ((UNNAMED, (b"x", b"x")), (UNNAMED, (b"x", b"x")), READY),
        ((SHOP, NO_LABEL), (UNNAMED, NO_LABEL), READY._replace(kinship=Kinship.COMPATIBLE)),
        ((SHOP, NO_LABEL), (BANK, NO_LABEL), Beacon(Kinship.OTHER)),
        ((SHOP, (b"x", b"x")), (SHOP, NO_LABEL), Beacon(Kinship.OTHER)),
        ((SHOP, (b"x", b"")), (SHOP, (b"y", b"y")), Beacon(Kinship.OTHER)),
    ],
)
def test_a_response_tells_the_kinship_and_is_no_larger_than_its_query(asker, responder, expected):
    query = encode_query(NONCE, *asker)
    response = respond_untrusted(query, *responder, READY)
    assert parse_response_untrusted(response, NONCE) == expected
    assert len(response) <= len(query)
    assert parse_response_untrusted(response, b"87654321") is None
    assert respond_untrusted(response, *responder, READY) is None
    with pytest.raises(DecodeError, match="shape"):  # which a bare engine counts, but does not log
        NativeCodec().unpack_untrusted(query)


def test_the_signposts_of_a_cluster_never_change():
    assert signposts_of(SHOP, b"") == [18204, 18341] != signposts_of(SHOP, b"label")
    assert all(len({*signposts_of(b"%d" % n, b"")} & {*PORTS[-256:]}) == 2 for n in range(500))


def test_damaged_beacons_never_raise():
    rng, query = random.Random(0), encode_query(NONCE, SHOP, NO_LABEL)
    response, parsed = respond_untrusted(query, SHOP, NO_LABEL, READY), set()
    for _ in range(2000):
        data = bytearray(rng.choice((query, response)))
        data[rng.randrange(len(data))] = rng.randrange(256)
        data = bytes(data[: rng.randrange(1, 60)])
        assert len(respond_untrusted(data, SHOP, NO_LABEL, READY) or b"") <= len(data)
        parsed.add(type(parse_response_untrusted(data, NONCE)))
    assert parsed == {Beacon, type(None)}


@pytest.mark.parametrize(
    ("is_seed", "port", "kinship", "is_automatic", "is_named", "is_ours"),
    [
        (True, FIRST, Kinship.OTHER, True, True, False),
        (True, FIRST, Kinship.COMPATIBLE, False, True, True),
        (True, NEAR, Kinship.COMPATIBLE, True, True, False),
        (False, NEAR, Kinship.COMPATIBLE, False, False, True),
        (False, FAR, Kinship.SAME, True, False, True),
        (False, FAR, Kinship.SAME, False, True, False),
        (True, FAR, Kinship.SAME, False, True, True),
        (True, FAR, Kinship.SAME, False, False, False),
        (True, 80, Kinship.SAME, True, True, False),
    ],
)
def test_which_processes_are_joined(is_seed, port, kinship, is_automatic, is_named, is_ours):
    beacon = Beacon(kinship, is_automatic)
    assert Place("host", is_seed=is_seed).is_ours(port, beacon, is_named=is_named) is is_ours


@pytest.mark.parametrize(
    ("place", "beacon", "is_named", "counts"),
    [
        (Place("seed"), READY, False, True),
        (Place("own", is_seed=False), READY, True, True),
        (Place("own", is_seed=False), READY, False, False),
        (Place("seed"), READY._replace(established_ms=0), True, False),
        (Place("seed"), READY._replace(kinship=Kinship.COMPATIBLE), True, False),
        (Place("seed"), None, True, False),
        (Place("seed", FIRST), None, True, True),
    ],
)
def test_only_a_ready_member_of_the_own_cluster_can_refuse(place, beacon, is_named, counts):
    place.record_failure(FIRST, beacon, REJECTION, 10.0, is_named=is_named)
    assert bool(place.refusals) is counts


def test_a_refusal_outlasts_a_lost_response_but_not_its_process():
    place = Place("seed")
    place.record_failure(FIRST, READY, REJECTION, 10.0, is_named=True)
    place.record_survey({}, [], [], 11.0)
    assert place.refusals[FIRST] == Refusal("wrong key", 5.0, 10.0, is_lasting=True)
    assert not place.may_dial(FIRST, READY, 10.5)
    assert place.may_dial(FIRST, READY, 10.0 + REDIAL_SECONDS_MAX)
    successor = READY._replace(token=b"token-02")
    place.record_survey({FIRST: successor}, [], [], 12.0)
    assert place.refusals  # until the successor has been joined
    place.record_survey({FIRST: successor._replace(established_ms=0)}, [], [], 13.0)
    assert not place.refusals
    assert place.may_dial(FIRST, successor, 10.5)


def test_a_dial_in_progress_holds_back_only_a_member_that_is_starting():
    place = Place("seed")
    place.record_attempt(FIRST, READY, 10.0, is_named=True)
    assert [place.refusals[FIRST].outranks(age, 10.0) for age in (None, 0.1)] == [True, False]
    place.record_joined(FIRST)
    assert not place.refusals


def test_of_two_members_that_refuse_each_other_only_the_later_gives_way():
    refusal = Refusal("", established_at=50.0, seen_at=100.0)
    assert [refusal.outranks(age, 100.0) for age in (None, 49.0, 51.0)] == [True, True, False]


def test_a_silent_stranger_is_left_alone_until_its_port_has_been_closed():
    place = Place("seed")
    place.record_failure(FIRST, None, REJECTION, 0.0, is_named=True)
    assert not place.may_dial(FIRST, None, 300.0)
    place.record_survey({}, [], [FIRST], 301.0)
    assert place.may_dial(FIRST, None, 302.0)


@pytest.mark.parametrize(
    ("is_seed", "is_named", "is_retried"),
    [(False, False, False), (False, True, True), (True, False, True)],
)
def test_an_unnamed_neighbour_with_other_keys_is_left_alone(is_seed, is_named, is_retried):
    place = Place("host", is_seed=is_seed)
    for now in (0.0, 1.0):
        assert place.may_dial(FIRST, READY, now)
        place.record_failure(FIRST, READY, REJECTION, now, is_named=is_named)
    assert place.may_dial(FIRST, READY, 1000.0) is bool(place.unanswered) is is_retried
    assert place.may_dial(FIRST, READY._replace(token=b"token-02"), 1.0)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[a b:1]", ["a", "b:1"]),
        ("['10.0.0.1', \"b\"]", ["10.0.0.1", "b"]),
        ("[[::1]:80, [::2]]", ["[::1]:80", "[::2]"]),
        ("[::1] [10.0.0.1]:80", ["[::1]", "[10.0.0.1]:80"]),
    ],
)
def test_the_brackets_of_a_list_are_not_part_of_its_seeds(text, expected):
    assert seed_texts([text]) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a", (("a", 7946), False, False)),
        ("a:7946", (("a", 7946), True, False)),
        ("::1", (("::1", 7946), False, False)),
        ("DNS+a.example:80", (("a.example", 80), True, False)),
        ("dnssrv+_gossip._tcp.a", (("_gossip._tcp.a", 7946), True, True)),
    ],
)
def test_the_forms_of_a_seed(text, expected):
    assert parse_seed(text) == expected
    assert parse_seed(text).name_error is None


@pytest.mark.parametrize("text", ["${SEEDS}", "ring+a", "a/path", "user@a", "*.a", "<host>"])
def test_a_name_that_can_never_resolve_is_recognised(text):
    assert "not a valid host name" in parse_seed(text).name_error


@pytest.mark.parametrize("text", ["dns+", "dnssrv+a:80", "dnssrv+10.0.0.1"])
def test_a_malformed_prefixed_seed_raises(text):
    with pytest.raises(LocalProtocolError):
        parse_seed(text)
