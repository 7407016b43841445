"""The encoding of tags in member metadata.

The native encoding is a short, readable string like a URL query. Serf's MessagePack encoding is
used in clusters with Go members.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final, cast

from trio_gossip._util import messagepack
from trio_gossip._util.quoting import quoted

MARK: Final = "?"
"""The prefix of metadata that may be tags, as in ``?role=worker&zone=a``."""

SERF_MARK: Final = b"\xff"
"""The byte that precedes a Serf agent's tags, which are a MessagePack map. No UTF-8 text starts
with it.
"""

NO_SERF_TAGS: Final = SERF_MARK + b"\x80"
"""The metadata of a Serf agent without tags. Serf would read empty metadata as an empty role."""

LOOKUPS_CACHED: Final = 4096
"""Maximum number of cached lookups of one tag in one member's metadata, for the whole process.
Beyond it, the least recently used result is dropped, and its next lookup decodes the tags.
"""

_ESCAPED: Final = re.compile("[%&=]")
_STRAY_PERCENT: Final = re.compile("%(?!25|26|3D)")


def pack_tags(tags: Mapping[str, str], *, serf: bool = False) -> bytes:
    """Encode tags as metadata, in Serf's encoding if ``serf`` is true.

    In the native encoding, an empty mapping gives empty metadata.

    Raises:
        TypeError: A name or a value is not a string.
        ValueError: A name is empty, or a string is not valid Unicode.
    """
    parts: list[str] = []
    for name, value in sorted(tags.items()):
        for text in (name, value):
            if not isinstance(text, str):  # pyright: ignore[reportUnnecessaryIsInstance]
                raise TypeError(
                    f"tags must be strings, but {quoted(text)} is {type(text).__name__}"
                )
        if not name:
            raise ValueError("a tag has an empty name")
        parts.append(f"{_escape(name)}={_escape(value)}")
    try:
        if serf:
            return SERF_MARK + messagepack.write(dict(tags))
        return (MARK + "&".join(parts)).encode() if parts else b""
    except UnicodeEncodeError:
        raise ValueError("a tag is not valid Unicode") from None


def unpack_tags(meta: bytes) -> dict[str, str]:
    """Decode the tags in ``meta``, or return an empty dict if it does not consist of tags."""
    if meta.startswith(SERF_MARK):
        return _unpack_serf(meta)
    try:
        text = meta.decode()
    except UnicodeDecodeError:
        return {}
    if not text.startswith(MARK):
        return {}
    has_escapes = "%" in text  # Few tags have any, and the others skip the work below.
    if has_escapes and _STRAY_PERCENT.search(text):
        return {}
    tags: dict[str, str] = {}
    for part in text[len(MARK) :].split("&"):
        name, equals, value = part.partition("=")
        if not name or not equals or "=" in value:
            return {}
        if has_escapes:
            name = _unescape(name)
            value = _unescape(value)
        tags[name] = value
    return tags


def _unpack_serf(meta: bytes) -> dict[str, str]:
    try:
        found = messagepack.read(meta[1:], raw=False)
    except ValueError:
        return {}
    tags = cast("dict[object, object]", found) if isinstance(found, dict) else {}
    texts = {name: value for name, value in tags.items() if isinstance(value, str)}
    return cast("dict[str, str]", texts) if len(texts) == len(tags) else {}


def changed_tags(meta: bytes, changes: Mapping[str, str | None], *, serf: bool = False) -> bytes:
    """Return ``meta`` with ``changes`` applied to its tags. A value of None removes a tag.

    Raises:
        TypeError, ValueError: As for :func:`pack_tags`.
        ValueError: ``meta`` is not empty, and does not consist of tags.
    """
    tags: dict[str, str | None] = {**unpack_tags(meta)}
    if meta and not tags and meta != NO_SERF_TAGS:
        raise ValueError("this member has metadata that is not tags, which tags would replace")
    try:
        tags.update(changes)
    except ValueError:
        text = f"changes must be a mapping such as {{'role': 'web'}}, not {quoted(changes)}"
        raise ValueError(text) from None
    left = {name: value for name, value in tags.items() if value is not None}
    return pack_tags(left, serf=serf)


def has_tags(meta: bytes, wanted: Mapping[str, str] | str) -> bool:
    """Return whether ``meta`` has all the ``wanted`` tags.

    Those are a mapping, ``"role=worker"`` for one tag, or ``"role"`` for one tag with any value.
    """
    if isinstance(wanted, str):
        name, equals, value = wanted.partition("=")
        if equals:
            return _look_up(meta, name) == value
        return _look_up(meta, name) is not None
    if not isinstance(wanted, Mapping):  # pyright: ignore[reportUnnecessaryIsInstance]
        raise TypeError(f"tag must be a string or a mapping, not {type(wanted).__name__}")
    return all(_look_up(meta, name) == value for name, value in wanted.items())


def filter_warning(wanted: Mapping[str, object] | str | None) -> str | None:
    """Return a warning if a filter has a value that no tag can equal, or else None."""
    if not isinstance(wanted, Mapping):
        return None
    for name, value in wanted.items():
        # None matches the members that lack the tag.
        if value is not None and not isinstance(value, str):
            # The text leaves the value out, so that a loop over many shards warns only once.
            return (
                f"the filter for the tag {quoted(name)} matches no member, because tags are text:"
                f" pass one str as its value, not {type(value).__name__}"
            )
    return None


@lru_cache(maxsize=LOOKUPS_CACHED)
def _look_up(meta: bytes, name: str) -> str | None:
    return unpack_tags(meta).get(name)


def _escape(text: str) -> str:
    return _ESCAPED.sub(lambda found: f"%{ord(found[0]):02X}", text)


def _unescape(text: str) -> str:
    return text.replace("%3D", "=").replace("%26", "&").replace("%25", "%")
