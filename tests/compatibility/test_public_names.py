"""Every name, argument, option and web route in the previous release's manual still exists."""

from __future__ import annotations

import inspect
import pkgutil
import re
from pathlib import Path

import attrs
import click
import pytest

from trio_gossip._bootstrap.options.table import BY_NAME
from trio_gossip.cli.commands import commands
from trio_gossip.web._app import Site

TEXT = Path(__file__).with_name("public_names.txt").read_text().replace("\n    ", " ")
"""The interface that the manual of the previous release documents.

The file lists web routes, the options of each command, and each public object, with a class's
members after it. ``=0`` marks an optional argument. A name leaves the file only with an
upgrade step in the changelog.
"""

ROUTES, *LINES = TEXT.splitlines()
COMMAND_LINES = [line for line in LINES if line.startswith("trio-gossip")]


def has_attribute(owner: type, name: str) -> bool:
    """Return whether a class has an attribute, counting fields that are only annotated."""
    annotated = map(inspect.get_annotations, owner.__mro__)
    return hasattr(owner, name) or any(name in each for each in annotated)


def accepts(thing: object, arguments: str) -> bool:
    """Return whether calls with all these arguments, or only the required ones, bind as before."""
    if inspect.isfunction(thing) and "." in thing.__qualname__:
        arguments = f"self, {arguments}"
    params = inspect.signature(eval(f"lambda {arguments}: 0")).parameters.values()
    known = [each for each in params if each.kind not in {each.VAR_POSITIONAL, each.VAR_KEYWORD}]
    for given in (known, [each for each in known if each.default is each.empty]):
        args = [each.name for each in given if each.kind is not each.KEYWORD_ONLY]
        names = {each.name: each.name for each in given}
        by_name = {name: name for name in names if name not in args}
        found: dict[str, object] = {}
        try:
            for name, value in inspect.signature(thing).bind(*args, **by_name).arguments.items():
                # Unpack the ``**`` arguments.
                found |= value if isinstance(value, dict) else {name: value}
        except TypeError:
            return False
        if found != names:
            return False
    return True


def test_the_web_routes_of_the_previous_release_still_exist():
    known = {each.path for each in Site(None, "").app.routes}
    assert {*ROUTES.removeprefix("GET: ").split("; ")} <= known


@pytest.mark.parametrize("line", COMMAND_LINES)
def test_each_command_keeps_the_options_of_the_previous_release(line: str):
    name, _, documented = line.partition(": ")
    command = commands
    for word in name.split()[1:]:
        command = command.commands[word]
    options = [each for each in command.params if isinstance(each, click.Option)]
    known = {text: each for each in options for text in (*each.opts, *each.secondary_opts)}
    assert {*documented.split("; ")} <= {*known}
    if command.name == "agent":
        for text in known:
            assert BY_NAME[text[2:]].variable == f"TRIO_GOSSIP_{text[2:].upper().replace('-', '_')}"


@pytest.mark.parametrize(
    "line", LINES[len(COMMAND_LINES) :], ids=lambda line: re.split("[(:]", line)[0]
)
def test_documented_names_of_the_previous_release_keep_compatible_signatures(line: str):
    entry, _, members = line.partition(": ")
    name, is_call, arguments = entry.removesuffix(")").partition("(")
    thing = pkgutil.resolve_name(name)
    if is_call:
        assert accepts(thing, arguments), entry
    if attrs.has(thing):
        assert all(has_attribute(thing, each) for each in re.findall(r"\w{2,}", arguments)), entry
    for member in filter(None, members.split("; ")):
        name, is_call, arguments = member.removesuffix(")").partition("(")
        assert has_attribute(thing, name), member
        if is_call:
            assert accepts(getattr(thing, name), arguments), member
