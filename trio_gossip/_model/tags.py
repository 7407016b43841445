"""Tags: metadata as names and values, in one short text that a person can read."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, cast

MARK: Final = "?"
"""Metadata that begins so may be tags: ``?role=worker&zone=a``."""

SERF_MARK: Final = b"\xff"
"""Before the tags of a Serf agent, a map in MessagePack. No text begins so."""

NO_SERF_TAGS: Final = SERF_MARK + b"\x80"
"""What an agent without tags tells. With nothing at all it has an empty role."""

_ESCAPED: Final = re.compile("[%&=]")
_WORD: Final = re.compile(r"(?:[^%&=]|%25|%26|%3D)*")


def pack_tags(tags: Mapping[str, str], *, serf: bool = False) -> bytes:
    """Write tags as metadata, perhaps as Serf does; none are no metadata.

    Raises:
        TypeError: a name or a value is no text.
        ValueError: a name is empty, or a text is no valid Unicode.
    """
    parts: list[str] = []
    for name, value in sorted(tags.items()):
        for text in (name, value):
            if not isinstance(text, str):  # pyright: ignore[reportUnnecessaryIsInstance]
                raise TypeError(f"tags are texts, and {text!r} is {type(text).__name__}")
        if not name:
            raise ValueError("a tag has an empty name")
        parts.append(f"{_escape(name)}={_escape(value)}")
    try:
        if serf:
            from trio_gossip._util import messagepack  # only for clusters with members in Go

            return SERF_MARK + messagepack.write(dict(tags))
        return (MARK + "&".join(parts)).encode() if parts else b""
    except UnicodeEncodeError:
        raise ValueError("a tag is no valid Unicode") from None


def unpack_tags(meta: bytes) -> dict[str, str]:
    """The tags in metadata; none where it is something else."""
    if meta.startswith(SERF_MARK):
        return _unpack_serf(meta)
    try:
        text = meta.decode()
    except UnicodeDecodeError:
        return {}
    if not text.startswith(MARK):
        return {}
    tags: dict[str, str] = {}
    for part in text[len(MARK) :].split("&"):
        name, equals, value = part.partition("=")
        if not (name and equals and _WORD.fullmatch(name) and _WORD.fullmatch(value)):
            return {}
        tags[_unescape(name)] = _unescape(value)
    return tags


def _unpack_serf(meta: bytes) -> dict[str, str]:
    try:
        from trio_gossip._util import messagepack

        found = messagepack.read(meta[1:], raw=False)
    except ValueError:
        return {}
    tags = cast("dict[object, object]", found) if isinstance(found, dict) else {}
    texts = {name: value for name, value in tags.items() if isinstance(value, str)}
    return cast("dict[str, str]", texts) if len(texts) == len(tags) else {}


def changed_tags(meta: bytes, changes: Mapping[str, str | None], *, serf: bool = False) -> bytes:
    """Metadata with some tags changed, and without those that are None.

    Raises:
        TypeError, ValueError: as :func:`pack_tags`.
        ValueError: there is metadata, and it is no tags.
    """
    tags: dict[str, str | None] = {**unpack_tags(meta)}
    if meta and not tags and meta != NO_SERF_TAGS:
        raise ValueError("this member has metadata of another kind, which tags would replace")
    tags.update(changes)
    left = {name: value for name, value in tags.items() if value is not None}
    return pack_tags(left, serf=serf)


def has_tags(meta: bytes, wanted: Mapping[str, str] | str) -> bool:
    """True if metadata has all these tags.

    Args:
        meta: of a member.
        wanted: names and values; or one as text, ``"role=worker"``, or ``"role"`` with any value.

    Raises:
        TypeError: it is neither.
    """
    tags = unpack_tags(meta)
    if isinstance(wanted, str):
        name, equals, value = wanted.partition("=")
        return name in tags and (not equals or tags[name] == value)
    if not isinstance(wanted, Mapping):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise TypeError(f"a tag is a text or a mapping, and not {type(wanted).__name__}")
    return all(tags.get(name) == value for name, value in wanted.items())


def _escape(text: str) -> str:
    return _ESCAPED.sub(lambda found: f"%{ord(found[0]):02X}", text)


def _unescape(text: str) -> str:
    return text.replace("%3D", "=").replace("%26", "&").replace("%25", "%")
