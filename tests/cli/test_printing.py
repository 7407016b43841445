"""Formatting of events as JSON-serializable records and as lines that are safe for a terminal."""

from __future__ import annotations

import json
import typing

import pytest

from trio_gossip._model import in_parts
from trio_gossip._model.addresses import Address
from trio_gossip._model.as_json import event_name, event_record
from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip._model.events import (
    Delivery,
    Event,
    JoinResult,
    Lagged,
    MemberEvent,
    MemberJoined,
    MemberSuspected,
    MemberUpdated,
    MessageReceived,
    NameConflict,
    Reason,
)
from trio_gossip._model.in_parts import json_pieces
from trio_gossip._model.members import Member, MemberState
from trio_gossip.cli.printing import line_pieces, multiline_pieces, started_record

ADDRESS = Address("127.0.0.1", 7001)
OTHER = Address("::1", 7002)
BOB = Member("bob", ADDRESS, MemberState.FAILED, 42, b"rack 7", life=7)
BOB_RECORD = {
    "name": "bob",
    "address": "127.0.0.1:7001",
    "state": "failed",
    "incarnation": 42,
    "life": 7,
    "meta": "rack 7",
}
ODD = Member("ann", ADDRESS, MemberState.ALIVE, 1, b"\xfe", life=7)
ODD_RECORD = {
    "name": "ann",
    "address": "127.0.0.1:7001",
    "state": "alive",
    "incarnation": 1,
    "life": 7,
    "meta": "\\xfe",
    "meta_base64": "/g==",
}
NAMES = {
    "MemberJoined": "member_joined",
    "MemberUpdated": "member_updated",
    "MemberSuspected": "member_suspected",
    "MemberRecovered": "member_recovered",
    "MemberFailed": "member_failed",
    "MemberLeft": "member_left",
    "MemberReaped": "member_reaped",
    "NameConflict": "name_conflict",
    "ContactLost": "contact_lost",
    "ContactRegained": "contact_regained",
    "MessageReceived": "message_received",
    "Lagged": "lagged",
}


def record(event: object) -> dict[str, typing.Any]:
    """Return an event's record after a JSON round trip, as another program would read it."""
    return json.loads("".join(json_pieces(event_record(event))))


def line(found: dict[str, typing.Any]) -> str:
    return "".join(line_pieces({"time": 1.5, **found}))


def test_every_event_class_has_the_snake_case_name_that_is_documented():
    classes = typing.get_args(Event)
    assert {cls.__name__: event_name(cls) for cls in classes} == NAMES


@pytest.mark.parametrize("cls", typing.get_args(MemberEvent))
def test_a_member_event_record_has_the_member_and_the_reason(cls):
    found = record(cls(BOB, 7, Reason.ACCUSED, ("ann", "cy"), ("direct", "stream"), 2))
    if cls is MemberUpdated:
        assert found.pop("previous") is None
    names_accusers = found.pop("why").endswith("; suspected by ann, confirmed by cy")
    assert names_accusers == (cls.__name__ in ("MemberSuspected", "MemberFailed"))
    assert found == {
        "event": NAMES[cls.__name__],
        "member": BOB_RECORD,
        "version": 7,
        "reason": "accused",
        "accusers": ["ann", "cy"],
        "tried": ["direct", "stream"],
        "health_score": 2,
    }


CONFLICT = {"existing": BOB_RECORD, "other": "[::1]:7002"}
JOINED = {"seed": "s:1", "joined": True, "address": "127.0.0.1:7001", "members": 5, "error": None}
REFUSED = {"seed": "s:1", "joined": False, "address": None, "members": 0, "error": "refused"}
FIELDS = [
    (MemberUpdated(BOB, previous=ODD), {"previous": ODD_RECORD}),
    (
        MessageReceived("ann", "grüße\n".encode(), Delivery.STREAM),
        {"sender": "ann", "payload": "grüße\n", "delivery": "stream"},
    ),
    (
        MessageReceived("ann", b"a\xff\x00b"),
        {"payload": "a\\xff\x00b", "payload_base64": "Yf8AYg=="},
    ),
    (MessageReceived("", b"now", name="deploy"), {"sender": "", "name": "deploy"}),
    (NameConflict(BOB, OTHER), CONFLICT),
    (NameConflict(BOB, OTHER, OTHER), CONFLICT | {"holder": "[::1]:7002"}),
    (Lagged(12), {"missed": 12}),
    (JoinResult("s:1", ADDRESS, 5), JOINED),
    (JoinResult("s:1", error=PeerUnreachableError("refused")), REFUSED),
]


@pytest.mark.parametrize(("event", "fields"), FIELDS)
def test_an_event_record_has_the_documented_fields(event, fields):
    found = record(event)
    assert found.items() >= fields.items()
    assert ("payload_base64" in found) == ("payload_base64" in fields)
    assert ("holder" in found) == ("holder" in fields)


def test_the_started_record_has_the_bound_and_advertised_addresses():
    about = {"profile": "lan", "pid": 3}
    found = started_record(BOB, bound="0.0.0.0:7001", **about)
    expected = {"member": BOB_RECORD, "address": "0.0.0.0:7001"}
    assert found == {"event": "started", **expected, **about}
    assert "listening on 0.0.0.0:7001 (advertised as 127.0.0.1:7001)" in line(found)


TEXTS = [
    (MemberJoined(BOB), "bob at 127.0.0.1:7001 (it announced itself) meta rack 7"),
    (
        MemberSuspected(BOB, 1, Reason.PROBE_FAILED, ("me",), ("direct", "relayed"), 3),
        "(it does not answer; suspected by me)",
    ),
    (MessageReceived("ann", b"hi"), "ann: hi"),
    (MessageReceived("ann", b"hi", Delivery.DATAGRAM), "ann (by datagram): hi"),
    (MessageReceived("", b"now", name="deploy"), "deploy: now"),
    (MessageReceived("ann", b"\x1b[2J one\ntwo\rthree"), r"\x1b[2J one\ntwo\rthree"),
    (NameConflict(BOB, Address("h", 1)), "the name bob is used at both 127.0.0.1:7001 and h:1"),
    (Lagged(3), "3 events were dropped"),
    (JoinResult("s:1", ADDRESS, 4), "through s:1, which knows 4 members"),
    (JoinResult("s:1", error=OSError("refused")), "could not join through s:1: refused"),
]


@pytest.mark.parametrize(("event", "part"), TEXTS)
def test_the_text_line_describes_the_event_and_is_printable(event, part):
    found = event_record(event)
    assert found["event"] in line(found)
    assert part in line(found)
    assert line(found).isprintable()


@pytest.mark.parametrize("slice_bytes", [1, 2, 3, 100])
@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (b"", "> "),
        (b"one\r\n", "> one"),
        (b"a\r\n\nb\r\rc\n\n", "> a\n> \n> b\n> \n> c\n> "),
        ("abü\tc\t\x1b\n\td".encode() + b"\xff", "> abü     c       \\x1b\n>         d\\xff"),
    ],
)
def test_lines_and_tabs_do_not_depend_on_how_a_value_is_sliced(
    monkeypatch, slice_bytes, value, shown
):
    monkeypatch.setattr(in_parts, "SLICE_BYTES", slice_bytes)
    assert "".join(multiline_pieces(value, "> ")) == shown
