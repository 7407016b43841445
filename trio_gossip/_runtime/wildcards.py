"""The warning about a name that ends in ``*``, which users of Redis expect to be a pattern.

Such a name is valid, so it cannot be an error. An empty tag, which is the other guess for "every
member", gets a warning too.
"""

from __future__ import annotations

from typing import Final, Literal, TypeAlias

from trio_gossip._util.warn_once import WarnOnce

NameKind: TypeAlias = Literal["topic", "room", "prefix", "tag"]

_ADVICE: Final = {
    "topic": "subscribe to each topic by its full name, or publish on one common topic",
    "room": "give the full name of each room",
    "prefix": "leave it out to get every key that starts with the rest",
    "tag": "pass {} to ask every member, or only a tag's name to accept any value",
}


def wildcard_warning(kind: NameKind, name: str, map_name: str | None = None) -> str | None:
    """Return the text of the warning, or None if ``name`` needs none."""
    if kind == "tag" and not name:
        return "the empty tag is not a wildcard, and no member has it: pass {} to ask every member"
    if not name.endswith("*"):
        return None
    if map_name is not None:  # the prefix may be a whole key of that expiring map
        return f"the * in a {kind} for the map {map_name!r} is not a wildcard: {_ADVICE[kind]}"
    return f"the * in the {kind} {name!r:.300} is not a wildcard: {_ADVICE[kind]}"


class WildcardWarnings(WarnOnce):
    """The warnings about wildcards that one member has logged."""

    def check(self, kind: NameKind, name: str, map_name: str | None = None) -> None:
        """Warn at the first use of a name that looks like a wildcard. Any thread may call this."""
        self.warn(wildcard_warning(kind, name, map_name))
