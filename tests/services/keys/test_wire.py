"""The wire format of key management requests and responses."""

import pytest
from cbor2 import dumps
from hypothesis import given
from hypothesis import strategies as st

from tests.services.keys.world import KeyWorld
from trio_gossip.codec import DecodeError
from trio_gossip.services._keys.report import KeyAnswer
from trio_gossip.services._keys.wire import (
    ERROR_TEXT_MAX,
    IDS_MAX,
    SECRET_BYTES_MAX,
    KeyOperation,
    KeyPhase,
    KeyRequest,
    Removal,
    decode_answer_untrusted,
    decode_removals_untrusted,
    decode_request_untrusted,
    encode_answer,
    encode_request,
)
from trio_gossip.services.base import RequestRefusedError

IDS = st.binary(min_size=4, max_size=4)
CHANGES = st.integers(0, 2**64 - 1)
REQUESTS = st.one_of(
    st.builds(KeyRequest, st.just(KeyOperation.LIST), st.just(KeyPhase.CHECK), CHANGES),
    st.builds(
        KeyRequest,
        st.sampled_from([KeyOperation.USE, KeyOperation.REMOVE]),
        st.sampled_from(KeyPhase),
        CHANGES,
        IDS,
        leaked=st.booleans(),
    ),
    st.builds(
        KeyRequest,
        st.just(KeyOperation.INSTALL),
        st.sampled_from([KeyPhase.CHECK, KeyPhase.RELEASE]),
        CHANGES,
        IDS,
    ),
    st.builds(
        KeyRequest,
        st.just(KeyOperation.INSTALL),
        st.just(KeyPhase.DO),
        CHANGES,
        IDS,
        st.binary(min_size=1, max_size=SECRET_BYTES_MAX),
    ),
)
GOOD = [1, 1, 1, 5, b"idid", b"secret", False]


@pytest.mark.long
@given(REQUESTS)
def test_a_request_round_trips(request):
    assert decode_request_untrusted(encode_request(request)) == request


@pytest.mark.long
@given(st.text(max_size=300), st.lists(IDS, min_size=1, max_size=IDS_MAX + 2))
def test_a_response_round_trips_with_its_error_and_key_ids_truncated(error, ids):
    response = decode_answer_untrusted(encode_answer(error, tuple(ids)))
    assert response.ok is (not error)
    assert len(response.error) == min(len(error), ERROR_TEXT_MAX)
    assert response.keys == tuple(each.hex() for each in ids[:IDS_MAX])
    if error[:ERROR_TEXT_MAX].isprintable():
        assert response.error == error[:ERROR_TEXT_MAX]


def test_requests_and_responses_match_their_golden_bytes():
    request = KeyRequest(KeyOperation.INSTALL, KeyPhase.DO, 5, b"idid", b"secret")
    assert encode_request(request).hex() == "87010101054469646964" + "46736563726574" + "f4"
    assert encode_answer("no", (b"aaaa", b"bbbb")).hex() == "8301626e6f4861616161" + "62626262"
    assert decode_answer_untrusted(dumps([1, "", b"aaaa"])) == KeyAnswer(True, "", ("61616161",))


@pytest.mark.parametrize(
    ("at", "value"),
    [
        *((0, bad) for bad in (0, 2, True, "1")),
        *((1, bad) for bad in (-1, 4, True, None, "1")),
        *((2, bad) for bad in (-1, 3, False, None)),
        *((3, bad) for bad in (-1, 1.0, None, True)),
        *((4, bad) for bad in (b"", b"ididi", "idid")),
        *((5, bad) for bad in (b"", bytes(65), "secret")),
        *((6, bad) for bad in (0, None)),
        (1, 0),  # a list request has no key
        (1, 2),  # only an install request has a secret
        (2, 0),  # and not in its check phase
    ],
)
def test_a_malformed_request_is_rejected(at, value):
    assert decode_request_untrusted(dumps(GOOD)).secret == b"secret"
    wrong = dumps([*GOOD[:at], value, *GOOD[at + 1 :]])
    with pytest.raises(DecodeError):
        decode_request_untrusted(wrong)
    with pytest.raises(RequestRefusedError, match="malformed key request"):
        KeyWorld().services["a"].answer_untrusted(wrong, "b")


@pytest.mark.parametrize(
    "items",
    [
        [1, ""],
        [1, "", b"aaaa", 1],
        [1, "", b"aaaa", "\x1b[2J"],
        [1, "", b"aaaa", "", ""],
        [1, "", b"aaaa", "", bytes(11)],
        [1, "", b"aaaa", "", bytes(12 * (IDS_MAX + 1))],
        [1, "", b"aaaa", "", b"", b""],
        [2, "", b"aaaa"],
        [1, "", b""],
        [1, "", b"aaa"],
        [1, "", bytes(4 * (IDS_MAX + 1))],
        [1, "x" * (ERROR_TEXT_MAX + 1), b"aaaa"],
        [1, "\x1b[2J", b"aaaa"],
        [1, b"", b"aaaa"],
    ],
)
def test_a_malformed_response_is_rejected(items):
    with pytest.raises(DecodeError):
        decode_answer_untrusted(dumps(items))
    with pytest.raises(DecodeError):
        decode_removals_untrusted(dumps(items))


def test_removals_travel_in_whole_seconds_and_only_on_request():
    removals = [Removal(b"bbbb", 0.1, None), Removal(b"cccc", float("inf"), 1.5)]
    response = encode_answer("", (b"aaaa",), "", removals)
    assert response.hex().endswith("6262626200000001ffffffff" + "63636363fffffffe00000002")
    assert decode_removals_untrusted(response) == [
        Removal(b"bbbb", 1, None),
        Removal(b"cccc", 2**32 - 2, 2),
    ]
    assert decode_removals_untrusted(encode_answer("", (b"aaaa",), "", [])) == []
    assert decode_removals_untrusted(encode_answer("", (b"aaaa",))) == []
