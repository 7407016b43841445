"""The control socket's wire format, with whole, fragmented, oversized and random input."""

from __future__ import annotations

import enum
from contextlib import suppress
from types import MappingProxyType

import attrs
import cbor2
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from trio_gossip._api.statistics import tree_of
from trio_gossip._control.wire import (
    FRAME_BYTES_MAX,
    TEXT_CHARACTERS_MAX,
    VERSION,
    ControlWireError,
    Frames,
    pack,
    rows_of,
    tree_from,
)

PLAIN = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(2**63), 2**63),
    st.floats(allow_nan=False),
    st.text(max_size=50),
    st.binary(max_size=50),
)


def all_of(data: bytes) -> list[list[object]]:
    frames = Frames()
    frames.feed_untrusted(data)
    return list(iter(frames.next_untrusted, None))


def framed(body: bytes) -> bytes:
    return len(body).to_bytes(4, "big") + body


@pytest.mark.long
@given(st.lists(st.lists(PLAIN, max_size=22), max_size=5))
def test_packed_arrays_round_trip(arrays):
    data = b"".join(pack(*items) for items in arrays)
    assert all_of(data) == [[VERSION, *items] for items in arrays]


@pytest.mark.long
@given(st.lists(PLAIN, max_size=22), st.integers(1, 7))
def test_chunks_of_any_size_decode_to_the_same_array(items, size):
    frames, data, found = Frames(), pack(*items), []
    for start in range(0, len(data), size):
        assert found == []
        frames.feed_untrusted(data[start : start + size])
        one = frames.next_untrusted()
        if one is not None:
            found.append(one)
    assert found == [[VERSION, *items]]


WHOLE = pack("keys", "install", b"x" * 32)
ALTERED = st.tuples(st.integers(0, len(WHOLE) - 1), st.binary(min_size=1, max_size=1)).map(
    lambda change: WHOLE[: change[0]] + change[1] + WHOLE[change[0] + 1 :]
)


@pytest.mark.long
@given(st.one_of(st.binary(max_size=200), st.binary(max_size=100).map(framed), ALTERED))
@example(framed(cbor2.dumps([1, []])))
def test_random_bytes_decode_to_flat_arrays_or_raise_control_wire_error(data):
    with suppress(ControlWireError):
        for items in all_of(data):
            assert type(items[0]) is int
            # The decoder admits an empty array, which has no depth. The caller checks each type.
            assert not any(isinstance(each, list | dict | set) for each in items if each != [])


REFUSED = [
    (b"\0\0\0\0", "a frame of 0 bytes"),
    ((FRAME_BYTES_MAX + 1).to_bytes(4, "big"), "a frame of 131073 bytes; the limit is 131072"),
    (b"\xff\xff\xff\xff", "a frame of 4294967295 bytes"),
    (framed(b"\x80"), "not a flat CBOR array (shape)"),
    (framed(b"\x01"), "(shape)"),
    (framed(cbor2.dumps([1, [2]])), "(cbor)"),
    (framed(cbor2.dumps([1, {}])), "(cbor)"),
    (framed(cbor2.dumps([1, 2**70])), "(cbor)"),
    (framed(cbor2.dumps([1]) + b"\0"), "(trailing)"),
    (framed(cbor2.dumps(["1", "members"])), "the first item is not a version"),
    (framed(cbor2.dumps([True, "members"])), "the first item is not a version"),
]


@pytest.mark.parametrize(("data", "part"), REFUSED)
def test_a_frame_that_is_not_a_flat_versioned_array_is_rejected(data, part):
    with pytest.raises(ControlWireError) as caught:
        all_of(data)
    assert part in str(caught.value)


def test_long_texts_are_truncated_so_the_largest_row_fits_a_frame():
    ((_, *items),) = all_of(pack(*["\U0001f600" * 5000] * 22))
    assert items == ["\U0001f600" * TEXT_CHARACTERS_MAX] * 22


def test_surrogates_and_oversized_integers_are_packed_as_text():
    ((_, *items),) = all_of(pack("path \udcff", 2**64, -(2**64), 2**64 - 1, b"m" * 512))
    assert items == ["path \\udcff", str(2**64), -(2**64), 2**64 - 1, b"m" * 512]


# -- trees ------------------------------------------------------------------------------


class Colour(enum.Enum):
    RED = "red"


@attrs.frozen
class Inner:
    counts: object
    size: int = 3


@attrs.frozen
class Outer:
    inner: object
    flags: tuple[object, ...]
    other: object = None


def test_statistics_of_any_class_become_a_tree():
    inner = Inner(MappingProxyType({Colour.RED: 2, "plain": 0.5}))
    assert tree_of(Outer(inner, (1, Colour.RED), complex(1))) == {
        "inner": {"counts": {"red": 2, "plain": 0.5}, "size": 3},
        "flags": [1, "red"],
        "other": "(1+0j)",
    }


TREES = st.recursive(
    st.one_of(PLAIN, st.lists(PLAIN, max_size=3)),
    lambda below: st.dictionaries(st.text(max_size=8), below, max_size=4),
    max_leaves=12,
).filter(lambda tree: isinstance(tree, dict))


@pytest.mark.long
@given(TREES)
def test_a_tree_round_trips_through_rows(tree):
    data = b"".join(pack(*row) for row in rows_of(tree))
    assert tree_from(items[1:] for items in all_of(data)) == tree


def test_a_long_list_is_cut_and_not_an_error():
    (row,) = rows_of({"many": list(range(100))})
    ((_, *items),) = all_of(pack(*row))
    assert tree_from([items]) == {"many": list(range(len(items) - 3))}


@pytest.mark.long
@given(st.lists(st.lists(st.one_of(PLAIN, st.sampled_from(["value", "list", "tree", "a", 1, 2])))))
def test_arbitrary_rows_give_a_tree_or_raise_control_wire_error(rows):
    with suppress(ControlWireError):
        tree_from(rows)


@pytest.mark.parametrize(
    "rows",
    [
        [["value", 0, 1]],
        [["value", 1, "a"]],
        [["value", 1, "a", 1, 2]],
        [["value", 3, "a", 1]],
        [["value", 1, 7, 1]],
        [["value", 2, 7, "a", 1]],
        [["value", 1, "a", 1], ["value", 2, "a", "b", 1]],
        [["tree", 1, "a", 1]],
        [["other", 1, "a", 1]],
        [[]],
    ],
)
def test_rows_that_do_not_form_a_tree_are_rejected(rows):
    with pytest.raises(ControlWireError):
        tree_from(rows)
