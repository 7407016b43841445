"""Marks are told from a value's own white space, and have the bytes that the manual specifies."""

import re
from pathlib import Path

import pytest

from trio_gossip import StateChange, StateItem
from trio_gossip._util.white_space import readable_value, split_marks, to_white_space

MARKS = to_white_space('[0,{"percent":1}]')


def test_marks_are_left_out():
    assert readable_value(b'{"percent":100}' + MARKS) == b'{"percent":100}'


@pytest.mark.parametrize(
    "space",
    [b"", b"  ", b"\t", b" \t" * 100, MARKS[:8], MARKS[:-40], MARKS + b"\n", to_white_space("no")],
    ids=range(8),
)
def test_any_other_white_space_stays(space):
    assert readable_value(b"\xff text" + space) == b"\xff text" + space


@pytest.mark.parametrize("kind", [StateItem, StateChange])
def test_the_repr_of_a_key_shows_the_end_of_its_json(kind):
    assert repr(kind("a", "flag", b"[1]" + MARKS)).endswith("value=b'[1]')")


def test_the_example_of_the_manual_can_be_read():
    page = (Path(__file__).parents[2] / "docs" / "internals/wire_services.md").read_text("utf-8")
    value, digits = re.search(r"value +(\{.*)\narray .*\nbytes +(.*)", page).groups()
    bits = "".join(f"{byte:08b}" for byte in bytes.fromhex(digits))
    payload = value + bits.replace("0", " ").replace("1", "\t")
    assert split_marks(payload.encode()) == (value.encode(), {"percent": 1}, False)


def test_attachments_are_shown_by_size():
    payload = b'\xc13:\xff\x1b {"photo":"\\udc000","city":"K\xc3\xb6ln"}'
    assert readable_value(payload + MARKS).decode() == '{"photo":"<3 bytes>","city":"Köln"}'


@pytest.mark.parametrize("data", [b"\xc1", b"\xc19:a", b"\xc11:ab", b'\xc11:a"\\udc001"'])
def test_other_bytes_that_begin_as_attachments_do_stay(data):
    assert readable_value(data) == data
