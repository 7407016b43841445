"""The argument ``prefer`` of ``ask_any``: tags and members, in the caller's order of choice.

It resembles gRPC's priority policy. It only orders the candidates of a call, and never adds or
removes one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TypeAlias, cast

from trio_gossip._model.errors import ConfigError
from trio_gossip._model.members import Member
from trio_gossip._util.quoting import quoted

_Tag: TypeAlias = Mapping[str, str] | str
Prefer: TypeAlias = Member | _Tag | Sequence[Member | _Tag | None]


class Preference:
    """The checked choices of one call. Any thread may create it.

    Args:
        prefer: The program's argument, which is copied.
        alive: Returns the names of the alive members with a tag.

    Raises:
        TypeError: ``prefer`` is not a tag, a member, or a list of those.
        ConfigError: A string is not of the form ``name=value``.
    """

    def __init__(self, prefer: object, alive: Callable[[_Tag], list[str]]) -> None:
        # `cluster.member(NAME)` returns None once a member that has gone is forgotten.
        self.choices = [_checked(choice) for choice in _as_sequence(prefer) if choice is not None]
        self._alive = alive

    def groups(self, candidates: list[str]) -> Iterator[list[str]]:
        """Yield the candidates that match each choice at present, the first choice first."""
        for choice in self.choices:
            wanted = {choice.name} if isinstance(choice, Member) else set(self._alive(choice))
            yield [name for name in candidates if name in wanted]


def _as_sequence(prefer: object) -> Sequence[object]:
    if isinstance(prefer, Sequence) and not isinstance(prefer, (str, bytes)):
        return cast("Sequence[object]", prefer)
    return [prefer]


def _checked(choice: object) -> Member | _Tag:
    """Return one choice. A wrong one must raise, because the call would succeed elsewhere."""
    if isinstance(choice, Member):
        return choice
    if isinstance(choice, str):
        # A bare word could mean a member's name, a tag with any value, or the caller's own value.
        name, equals, _ = choice.partition("=")
        if not (name and equals):
            raise ConfigError(
                f"prefer ({quoted(choice)}) is ambiguous: give a tag with its value, as in"
                ' "zone=a", or a Member, as from cluster.member(NAME)'
            )
        return choice
    if not isinstance(choice, Mapping):
        kind = type(choice).__name__
        raise TypeError(f"prefer must be a tag, a Member, or a list of those, not {kind}")
    tags = dict(cast("Mapping[object, object]", choice))
    for key, value in tags.items():
        # As in any filter, None matches the members that lack the tag.
        if not (isinstance(key, str) and isinstance(value, str | None)):
            raise TypeError(f"the tags in prefer must be text, not {quoted({key: value})}")
    return cast("dict[str, str]", tags)
