"""A typed value with attachments opens whole."""

from pydantic import BaseModel

from tests.stored.files import SAMPLES
from trio_gossip._api.typed.conversion import Codec


class Picture(BaseModel):
    name: str
    data: bytes
    parts: dict[bytes, bytes]
    width: int = 16


def test_a_typed_value_has_its_bytes_and_its_unset_field():
    picture = Codec(Picture, "it").load((SAMPLES / "typed_attachments.bin").read_bytes())
    assert picture.model_dump(exclude_unset=True) == {
        "name": "Köln",
        "data": bytes(range(256)),
        "parts": {b"\xff": b"text", b"key": b"\x80 \t"},
    }
