"""JSON that is written in parts equals JSON that is written at once, and takes little memory."""

import json
import random
import tracemalloc

import pytest

from trio_gossip._model import in_parts
from trio_gossip._model.as_json import text_fields
from trio_gossip._model.in_parts import ASCII, COMPACT, PART_CHARACTERS, gather, json_pieces

VALID = [text.encode() for text in ("a", '"', "\\", "\\xff", "\n", "\0", "ü", "東", "😀")]
INVALID = [b"\xff", b"\x80", b"\xf0\x9f\x98", b"\xe6", b"\xed\xa0\x80", b"\xc0\xaf"]


@pytest.mark.parametrize("fragments", [VALID, VALID + INVALID], ids=["text", "binary"])
@pytest.mark.parametrize(
    ("style", "options"),
    [(ASCII, {}), (COMPACT, {"ensure_ascii": False, "separators": (",", ":")})],
    ids=["ascii", "compact"],
)
def test_the_json_is_the_same_wherever_a_value_is_sliced(monkeypatch, fragments, style, options):
    monkeypatch.setattr(in_parts, "SLICE_BYTES", 3)
    chance = random.Random(1)
    for _ in range(100):
        value = b"".join(chance.choices(fragments, k=chance.randrange(8)))
        record = {"kéy": None, "value": value, "tags": {"a": "ü"}}
        whole = {"kéy": None, **text_fields("value", value), "tags": {"a": "ü"}}
        pieces = json_pieces({"items": iter([record, record]), "more": [1, "ü"], "no": []}, style)
        expected = {"items": [whole, whole], "more": [1, "ü"], "no": []}
        assert "".join(pieces) == json.dumps(expected, **options)


def test_the_base64_of_real_slices_has_no_padding_inside():
    value = b"\xff" + bytes(2 * in_parts.SLICE_BYTES)
    assert "".join(json_pieces({"value": value})) == json.dumps(text_fields("value", value))


def test_a_short_line_is_one_part_so_that_a_shared_pipe_keeps_it_whole():
    assert list(gather(["a", "b"], "\n")) == ["ab\n"]
    assert list(gather([], "\n")) == ["\n"]


@pytest.mark.long
@pytest.mark.parametrize(
    "record",
    [
        {"payload": b"\xff".ljust(64, b"\0") * 2**14},
        {"payload": "\0😀".encode() * 2**18},
        {"items": [{"value": b"\xff".ljust(1024, b"\0")}] * 1024},
    ],
    ids=["binary", "wide text", "many values"],
)
def test_the_parts_and_the_memory_do_not_grow_with_the_record(record):
    tracemalloc.start()
    try:
        lengths = [len(part) for part in gather(json_pieces(record))]
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert sum(lengths) > 2**21
    assert max(lengths) < 3 * PART_CHARACTERS
    assert peak < 2**19
