"""The boundaries of every field: the last valid value and the first invalid value."""

import pytest
from cbor2 import dumps

from tests.codec.outcomes import frame_outcome, packet_outcome
from trio_gossip.codec import NativeCodec
from trio_gossip.codec._native import frames
from trio_gossip.codec._native.codec import PARTS_MAX
from trio_gossip.codec.messages import (
    ACCUSERS_MAX,
    AGE_MS_MAX,
    BUDGET_MS_MAX,
    Ping,
    ServiceAnswer,
    ServiceRequest,
    Unknown,
)

IPV4 = bytes((10, 0, 0, 2, 0x1F, 0x0A))
IPV6 = bytes(15) + b"\x01\x1f\x0a"
VERSIONS = bytes((1, 1, 1, 0, 0, 0))

MESSAGES = {
    "ping": [0, 1, "b", "a", None],
    "indirect ping": [1, 1, "b", IPV4, "a", 400, True, None],
    "ack": [2, 1, b""],
    "nack": [3, 1],
    "alive": [4, 1, "b", IPV4, b"", VERSIONS, ""],
    "suspect": [5, 1, "b", "a"],
    "dead": [6, 1, "b", "a"],
    "broadcast": [7, "a", 1, 1, b""],
    "user message": [8, "a", b""],
    "leave": [9, 1, 1, "b"],
    "conflict": [10, "b", IPV4, IPV6],
    "bucket sums": [11, 1, "a", bytes(256)],
    "bucket rows": [12, 1, "a", 0, b""],
    "bucket wants": [13, 1, "a", b"", b""],
}
FRAMES = {
    "sync open": [16, "a", IPV4, True],
    "sync end": [18, 0, b""],
    "refusal": [19, 1, ""],
    "stream ping": [20, 1, "b", "a"],
    "stream ack": [21, 1],
    "message open": [22, "a", "b", 0],
    "message chunk": [23, b""],
    "message ack": [24],
    "service request": [25, "a", "b", 0, b""],
    "service answer": [26, b""],
}
RECORD = ["b", IPV4, b"", VERSIONS, 1, 0]
GOOD = {**MESSAGES, **FRAMES, "record": RECORD}

OTHER_TYPES = [None, True, 1, -1, 1.0, "", "b", b"", b"b", [], [1], {}, {1: 1}, "\x00"]

NAMES_BAD = ["", "a" * 256, "\u00e9" * 128, "\x00", "a\n", "\x7f", "\x1b[2J", "\u202e", "\u2028"]
ADDRESSES_BAD = [
    b"",
    IPV4[:5],
    IPV4 + b"\x00",
    IPV6 + b"\x00",
    IPV4[:4] + b"\x00\x00",
    IPV6[:16] + b"\x00\x00",
    "host",
    ":80",
    "host:",
    "host:0",
    "host:65536",
    "host:99999",
    "host:123456",
    "host:-1",
    "host:+1",
    "host: 80",
    "host:\u0661",
    "a:b:80",
    "[::1]:80",
    "::1:80",
    "ho st:80",
    "host\x00:80",
    "\u202ehost:80",
    "h" * 256 + ":80",
    "\u00e9" * 128 + ":80",
    None,
    80,
]
VERSIONS_BAD = [b"", VERSIONS[:5], VERSIONS + b"\x00", bytes(6), bytes((2, 1, 1, 0, 0, 0))]


def outcome(name, items):
    """Return the decoding outcome of a message, a frame, or a record inside its frame."""
    if name in MESSAGES:
        return packet_outcome(dumps([1, items]))
    return frame_outcome(dumps([1, 17, [items]] if name == "record" else [1, *items]))


def with_field(name, at, value):
    """Return the decoding outcome when the field at index ``at`` is replaced by ``value``."""
    items = GOOD[name]
    return outcome(name, [*items[:at], value, *items[at + 1 :]])


def fields_with(*values):
    """Return (name, index) for every field whose valid example has one of ``values``."""
    return [
        (name, at)
        for name, items in GOOD.items()
        for at, field in enumerate(items)
        if any(field == value and type(field) is type(value) for value in values)
    ]


@pytest.mark.parametrize("name", GOOD)
def test_a_field_missing_or_added_is_refused(name):
    items = GOOD[name]
    assert outcome(name, items) == "ok"
    # For a record, the reason depends on how the table's frame is decoded.
    expected = {"shape", "field", "cbor", "trailing"} if name == "record" else {"shape"}
    assert outcome(name, items[:-1]) in expected
    for extra in (None, 0, b""):
        # The summary of a ping or an ack may be absent, but is never empty. The evidence of an
        # intermediary or an accuser may also be absent, but is never an explicit 0. No value has
        # two encodings.
        once, twice = name in ("ping", "ack", "nack"), name == "suspect"
        assert outcome(name, [*items, extra]) in ({"field"} if once else expected)
        assert outcome(name, [*items, extra, extra]) in ({"field"} if twice else expected)


@pytest.mark.parametrize("name", GOOD)
def test_a_field_of_another_type_is_refused(name):
    for at, good in enumerate(GOOD[name]):
        for value in OTHER_TYPES:
            is_code = at == 0 and name != "record"
            is_optional = good is None and type(value) in (str, bytes)
            # The mode shares its field with the join flag.
            is_mode = name == "sync open" and at == 3 and value == 1
            if is_code or is_optional or is_mode or type(value) is type(good):
                continue
            # The CBOR decoder itself may reject an array or a map.
            nested = {"cbor", "shape"} if type(value) in (list, dict) else set()
            assert with_field(name, at, value) in {"field"} | nested, (at, value)


@pytest.mark.parametrize("bad", NAMES_BAD, ids=ascii)
def test_a_bad_name_is_rejected_in_every_name_field(bad):
    for name, at in fields_with("a", "b"):
        assert with_field(name, at, bad) == "field", name
    if bad:  # the voucher is optional
        assert with_field("alive", 6, bad) == "field"


@pytest.mark.parametrize("bad", ADDRESSES_BAD, ids=ascii)
def test_a_bad_address_is_rejected_in_every_address_field(bad):
    for name, at in fields_with(IPV4, IPV6):
        assert with_field(name, at, bad) == "field", name
    if bad is not None:  # null is valid where the address is optional
        assert with_field("ping", 4, bad) == "field"
        assert with_field("indirect ping", 7, bad) == "field"


@pytest.mark.parametrize("bad", VERSIONS_BAD, ids=bytes.hex)
def test_invalid_version_bytes_are_rejected(bad):
    for name, at in fields_with(VERSIONS):
        assert with_field(name, at, bad) == "field", name


INCARNATIONS = (1, 2**62), (-1, 0, 2**62 + 1, 2**64 - 1)
STATES = range(4), (-1, 4, True, None, 1.0, "0")
HOSTS = ("h:1", "h" * 255 + ":65535", "\u00e9" * 127 + ":80", "10.0.0.1:80")
SERVICE = (b"p" * frames.SERVICE_BYTES_MAX,), (b"p" * (frames.SERVICE_BYTES_MAX + 1),)
LIVES = (b"s" * frames.LIVES_BYTES_MAX,), (b"s" * (frames.LIVES_BYTES_MAX + 1),)
TEXTS = ("\u540d" * frames.REFUSAL_TEXT_MAX,), ("t" * (frames.REFUSAL_TEXT_MAX + 1), "\x1b[2J")


@pytest.mark.parametrize(
    ("name", "at", "good", "bad"),
    [
        ("alive", 1, *INCARNATIONS),
        ("suspect", 1, *INCARNATIONS),
        ("dead", 1, *INCARNATIONS),
        ("leave", 2, *INCARNATIONS),
        ("broadcast", 2, *INCARNATIONS),
        ("broadcast", 3, *INCARNATIONS),
        ("record", 5, *STATES),
        ("suspect", 2, ("a" * 255, "\u00e9" * 127, "\U0001f600" * 63, " ", "a b", "\u540d"), ()),
        ("alive", 3, HOSTS, ()),
        ("alive", 4, (b"m" * 512,), (b"m" * 513,)),
        ("alive", 6, ("a",), ()),
        ("indirect ping", 5, (BUDGET_MS_MAX,), (BUDGET_MS_MAX + 1,)),
        ("bucket sums", 3, (), [bytes(size) for size in (0, 255, 257, 1400)]),
        ("bucket rows", 3, (2**64 - 1,), (-1,)),
        ("bucket rows", 4, (bytes(7), bytes(14)), [bytes(size) for size in (1, 6, 8, 13, 15)]),
        ("bucket wants", 3, (bytes(3), bytes(6)), [bytes(size) for size in (1, 2, 4, 5, 7)]),
        ("bucket wants", 4, (bytes(3), bytes(6)), [bytes(size) for size in (1, 2, 4, 5, 7)]),
        ("sync end", 2, *LIVES),
        ("refusal", 2, *TEXTS),
        ("message chunk", 1, (b"c" * (frames.FRAME_BYTES_MAX - 8),), ()),
        ("service request", 3, (255,), (256,)),
        ("service request", 4, *SERVICE),
        ("service answer", 1, *SERVICE),
    ],
    ids=lambda value: value if isinstance(value, str | int) else "",
)
def test_a_value_is_accepted_to_its_limit_and_no_further(name, at, good, bad):
    assert [value for value in good if with_field(name, at, value) != "ok"] == []
    assert [value for value in bad if with_field(name, at, value) != "field"] == []


# -- optional fields -------------------------------------------------------------------------------


def test_the_summary_of_a_ping_has_eight_bytes():
    for size in range(12):
        expected = "ok" if size == 8 else "field"
        assert outcome("ping", [*MESSAGES["ping"], bytes(size)]) == expected


def test_the_summary_of_an_ack_is_a_flag_or_a_list_of_planes_with_rising_codes():
    one, two, three = (bytes((code,)) + bytes(8) for code in (0, 1, 255))
    many = b"".join(bytes((code,)) + bytes(8) for code in range(17))
    good = [b"\x00", b"\x01", b"\x00" + one, b"\xff" + one + two + three, b"\x00" + many[:-9]]
    bad = [b"", b"\x02", bytes(2), one, b"\x00" + one[:-1], b"\x00" + one + b"\x00"]
    bad += [b"\x00" + one + one, b"\x00" + two + one, b"\x00" + many]
    for expected, summaries in (("ok", good), ("field", bad)):
        for summary in summaries:
            assert outcome("ack", [*MESSAGES["ack"], summary]) == expected


@pytest.mark.parametrize("bad", [-1, 3, 256, 2**32, True, None, "0", b"", 0.0], ids=ascii)
def test_evidence_in_a_nack_or_suspect_must_be_silent_stalled_or_refused(bad):
    def outcomes(found):
        suspect = MESSAGES["suspect"]
        yield outcome("nack", [*MESSAGES["nack"], found])
        yield outcome("suspect", [*suspect, found, 0, "c", 0])
        yield outcome("suspect", [*suspect, 0, 0, "c", found])

    assert [[*outcomes(good)] for good in range(3)] == [
        ["field", "ok", "ok"],
        ["ok"] * 3,
        ["ok"] * 3,
    ]
    assert [*outcomes(bad)] == ["field"] * 3


def test_an_accusation_is_at_most_ten_minutes_old():
    assert outcome("suspect", [*MESSAGES["suspect"], 0, AGE_MS_MAX]) == "ok"
    for bad in (AGE_MS_MAX + 1, 2**32 - 1, 2**32, -1, 1.0, None):
        assert outcome("suspect", [*MESSAGES["suspect"], 0, bad]) == "field"


def test_an_accusation_names_nine_accusers_and_no_more():
    suspect = [*MESSAGES["suspect"], 0, 1]
    for bad in ("", "n" * 256):
        assert outcome("suspect", [*suspect, bad, 0]) == "field"
    for number in range(ACCUSERS_MAX - 1):
        suspect += [f"n{number}", 0]
        assert outcome("suspect", suspect) == "ok"
        assert outcome("suspect", suspect[:-1]) == "shape", (
            "each accuser must come with its evidence"
        )
    assert outcome("suspect", [*suspect, "one more", 0]) == "shape"


# -- packets and frames ----------------------------------------------------------------------------


def test_a_frame_with_too_many_or_malformed_records_is_rejected():
    assert frame_outcome(dumps([1, 17, [RECORD] * frames.RECORDS_MAX])) == "ok"
    assert frame_outcome(dumps([1, 17, [RECORD] * (frames.RECORDS_MAX + 1)])) == "field"
    wrong = (None, {}, "record", 0)
    for records in (*wrong, *([RECORD, bad] for bad in ([], *wrong))):
        assert frame_outcome(dumps([1, 17, records])) in ("field", "shape", "cbor")
    for items in ([1, 17], [1, 17, [RECORD], None]):
        assert frame_outcome(dumps(items)) in ("shape", "cbor")


def test_service_payloads_are_omitted_from_repr():
    assert "hunter2" not in repr(ServiceRequest("a", "b", 1, b"hunter2"))
    assert "hunter2" not in repr(ServiceAnswer(b"hunter2"))


@pytest.mark.parametrize("version", [0, 2, 255, 2**32])
def test_other_versions_are_dropped_whole(version):
    assert packet_outcome(dumps([version, MESSAGES["nack"]])) == "version"
    assert frame_outcome(dumps([version, 21, 1])) == "version"


@pytest.mark.parametrize("version", [-1, True, None, "1", b"\x01", 1.0, [1], {}])
def test_a_version_is_a_number(version):
    refusals = ("shape", "version", "cbor")
    assert packet_outcome(dumps([version, MESSAGES["nack"]])) in refusals
    assert frame_outcome(dumps([version, 21, 1])) in refusals


@pytest.mark.parametrize("items", [[], [1], None, 1, "text", b"bytes", {1: 1}, [[3, 1]]])
def test_a_packet_is_a_version_and_at_least_one_message(items):
    assert packet_outcome(dumps(items)) in ("shape", "cbor")
    assert frame_outcome(dumps(items)) in ("shape", "cbor")


@pytest.mark.parametrize(
    "message", [[], None, 3, "ping", b"", {}, [None], ["3", 1], [True, 1], [3.0]]
)
def test_a_message_is_an_array_that_starts_with_its_code(message):
    assert packet_outcome(dumps([1, message])) == "shape"


@pytest.mark.parametrize("code", [16, 17, 24, 127, 255])
def test_an_unknown_message_code_decodes_as_unknown_whatever_its_fields(code):
    for rest in ([], [None], [b"x" * 500], [1, "text", True]):
        packet = dumps([1, MESSAGES["nack"], [code, *rest], MESSAGES["ping"]])
        decoded = NativeCodec().unpack_untrusted(packet)
        assert decoded[1:] == [Unknown(code), Ping(1, "b", "a")]


@pytest.mark.parametrize("code", [-1, 256, 2**32, 2**64 - 1])
def test_a_code_is_one_byte(code):
    assert packet_outcome(dumps([1, [code, 1]])) == "shape"


@pytest.mark.parametrize("code", [0, 10, 15, 30, 255, 256, -1, True, None, "16"])
def test_an_unknown_frame_ends_the_stream(code):
    # Unlike a message, a frame cannot be skipped: the peer would wait for a response to it.
    assert frame_outcome(dumps([1, code, 1])) == "unknown_frame"


def test_more_messages_than_a_packet_may_hold_are_refused():
    assert packet_outcome(dumps([1] + [MESSAGES["nack"]] * PARTS_MAX)) == "ok"
    assert packet_outcome(dumps([1] + [MESSAGES["nack"]] * (PARTS_MAX + 1))) == "shape"
