"""Translation of a docstring into Markdown, for a cell of a table. Does not import Sphinx.

The links work on any page that lies one folder below ``docs``.
"""

from __future__ import annotations

import re
from pathlib import Path

from bounds import ROOT

_DOCS = ROOT / "docs"
_MARKUP = re.compile(
    r"``(?P<code>.+?)``|:(?P<role>\w+):`(?:(?P<title>[^`]+) <)?(?P<target>[^`>]+)>?`"
)
_HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
_ROLES_OF_OBJECTS = ("attr", "class", "data", "exc", "func", "meth", "mod", "obj")


def as_markdown(docstring: str) -> str:
    """Return a docstring as one line, with code spans and links in place of Sphinx's roles.

    Raises:
        LookupError: a role is unknown, or its target is on no Markdown page.
    """
    return _MARKUP.sub(_translate, " ".join(docstring.split()))


def _translate(markup: re.Match[str]) -> str:
    code, role, title, target = markup.groups()
    if code:
        return f"`{code}`"
    if role in _ROLES_OF_OBJECTS:
        name = target.rpartition(".")[2] if target.startswith("~") else target
        return f"`{title or name}`"

    if role == "doc":
        heading, address = _find_page(target)
    elif role == "ref":
        heading, address = _find_label(target)
    else:
        raise LookupError(f"{markup[0]} has no form in Markdown: add one to docstrings.py")
    return f"[{title or heading}]({address})"


def _find_page(name: str) -> tuple[str, str]:
    """Return a page's title and address."""
    page = _DOCS / f"{name.removeprefix('/')}.md"
    if not page.exists():
        raise LookupError(f"a docstring refers to {name}, which is no Markdown page")
    return _HEADING.findall(page.read_text("utf-8"))[0], _address_of(page)


def _find_label(label: str) -> tuple[str, str]:
    """Return the heading that follows a label, or else the label's name, and its address."""
    for page in sorted(_DOCS.glob("*/[!.]*.md")):
        _, found, rest = page.read_text("utf-8").partition(f'<a id="{label}"></a>')
        if found:
            heading = _HEADING.match(rest.lstrip())
            return heading[1] if heading else label, f"{_address_of(page)}#{label}"
    raise LookupError(f"a docstring refers to the label {label}, which no Markdown page has")


def _address_of(page: Path) -> str:
    return f"../{page.relative_to(_DOCS).as_posix()}"
