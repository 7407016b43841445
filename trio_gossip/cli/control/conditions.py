"""The conditions that the option ``--tag`` gives to ``ask``, ``owners`` and ``jobs``.

A condition is ``NAME=VALUE``, or ``NAME`` for any value. A command applies all of its conditions,
or fails before it acts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from trio_gossip._bootstrap.options.values import split_tags
from trio_gossip._util.text import BadInputError
from trio_gossip.cli.control.client import iter_rows, member_records

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from trio_gossip._control.wire import Tree

CONDITIONS_MAX: Final = 9
"""Maximum number of different tags in one ``ask``, ``owners`` or ``jobs`` command. More are
rejected as bad input, because they would not fit a request of ``ask``.
"""


def tag_option(about: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return a decorator that adds ``--tag`` to a command, as its argument ``wanted``."""
    text = f"{about} Repeat it to require several tags."
    return click.option(
        "--tag", "wanted", multiple=True, metavar="NAME[=VALUE]", callback=_check_filled, help=text
    )


def _check_filled(_: click.Context, __: click.Parameter, tags: tuple[str, ...]) -> tuple[str, ...]:
    """Refuse an empty tag among several, as from a shell variable that is not set."""
    if "" in tags and any(tags):
        raise click.BadParameter("one of several tags is empty")
    return tags


def read_conditions(options: Iterable[str], is_in_use: Callable[[str], bool]) -> list[str]:
    """Return one condition for each tag name. Of several values for a name, the last counts.

    Args:
        options: The text of each ``--tag``.
        is_in_use: Returns whether a tag exists exactly as written. ``a=1,b=2`` is two conditions,
            unless there is a tag ``a`` with the value ``1,b=2``.

    Raises:
        BadInputError: There are too many conditions, or one option names a tag twice.
    """
    by_name: dict[str, str] = {}
    for option in options:
        conditions = split_tags(option)
        if conditions != [option] and is_in_use(option):
            conditions = [option]
        names = {condition.partition("=")[0] for condition in conditions}
        if len(names) < len(conditions):  # "role=db,role=web" means either, and not the last
            raise BadInputError(f"--tag {option!r} names a tag twice; run the command for each")
        for condition in conditions:
            name, equals, _ = condition.partition("=")
            if equals or name not in by_name:  # "role" must not widen an earlier "role=web"
                by_name[name] = condition
    if len(by_name) > CONDITIONS_MAX:
        raise BadInputError(f"give at most {CONDITIONS_MAX} tags")
    return list(by_name.values())


def member_conditions(control: str, options: Iterable[str]) -> list[str]:
    """Return the conditions that select members; see :func:`read_conditions`."""

    def is_in_use(tag: str) -> bool:
        return any(meets(member, [tag]) for member in member_records(iter_rows(control, "members")))

    return read_conditions(options, is_in_use)


def meets(member: Tree, conditions: Iterable[str]) -> bool:
    """Return whether a member's record meets all conditions."""
    tags: dict[str, str] = member.get("tags", {})
    for condition in conditions:
        name, equals, value = condition.partition("=")
        if name not in tags:
            return False
        if equals and tags[name] != value:
            return False
    return True


def as_mapping(conditions: Sequence[str]) -> dict[str, str]:
    """Return several conditions in the form in which calls and jobs take them.

    Raises:
        BadInputError: A condition has no value, which a mapping cannot express.
    """
    tags: dict[str, str] = {}
    for condition in conditions:
        name, equals, value = condition.partition("=")
        if not equals:
            raise BadInputError(f"--tag {condition!r}: with several tags, give each as NAME=VALUE")
        tags[name] = value
    return tags
