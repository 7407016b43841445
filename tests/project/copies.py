"""The text that pages copy from the source: ``python -m tests.project.copies`` writes it again.

No built manual is hosted, so the pages must show their examples and tables when they are read as
files. A comment names the source of the code block or table that starts on the next line::

    <!-- copy of ../examples/recipes.py -->
    <!-- copy of ../examples/work_distributor.py, definition of CarefulDistributor.owned -->
    <!-- copy of ../examples/recipes.py, from "CODE_SECONDS =" until "def serve_thumbnails" -->
    <!-- table of settings -->

A quoted text stands for the first line that contains it. ``until`` leaves that line out, and
``through`` includes it. Either end may be omitted. The tables are in ``short_tables.py`` and
``reference_tables.py`` of ``docs/_ext``.
For a new copy, write only the comment, and run this module.
"""

import ast
import re
from textwrap import dedent, indent

from tests.project.files import project_files
from tests.project.pages import DOCS, load

PAGES = project_files(DOCS, ".md")
TABLES = load("_ext", "short_tables").TABLES | load("_ext", "reference_tables").TABLES

COPY = re.compile(
    r"^(?P<margin> *)(?P<comment><!-- copy of (?P<file>[^,\s]+)(?:, (?P<part>.+))? -->\n)"
    r"(?: *```.*\n(?:.*\n)*? *```\n)?",
    re.MULTILINE,
)
TABLE = re.compile(r"^(?P<comment><!-- table of (?P<name>.+) -->\n)(?:\|.*\n)*", re.MULTILINE)
_RANGE = re.compile(r'(?:from "(.+?)" ?)?(?:until "(.+)"|through "(.+)")?')
_LANGUAGES = {".py": "python", ".service": "ini", ".toml": "toml", ".yaml": "yaml"}


def _lines_of_definition(text, dotted_name):
    """Return the lines of a class, function or method, with its decorators."""
    node = ast.parse(text)
    for name in dotted_name.split("."):
        children = {child.name: child for child in node.body if hasattr(child, "name")}
        node = children[name]
    first = min(part.lineno for part in (node, *node.decorator_list))
    return text.splitlines()[first - 1 : node.end_lineno]


def _find_line(lines, wanted):
    for index, line in enumerate(lines):
        if wanted in line:
            return index
    raise LookupError(f"no line of the source contains {wanted!r}")


def _lines_of_part(text, part):
    if part.startswith("definition of "):
        return _lines_of_definition(text, part.removeprefix("definition of "))
    found = _RANGE.fullmatch(part)
    if not found:
        raise LookupError(f"{part!r} names no definition and no range of lines")
    start, until, through = found.groups()
    lines = text.splitlines()
    if start:
        lines = lines[_find_line(lines, start) :]
    if until:
        lines = lines[: _find_line(lines, until)]
    if through:
        lines = lines[: _find_line(lines, through) + 1]
    return lines


def _code_block(page, copy):
    source = page.parent / copy["file"]
    lines = _lines_of_part(source.read_text("utf-8"), copy["part"] or "")
    code = dedent("\n".join(lines)).strip("\n")
    language = _LANGUAGES.get(source.suffix, "text")
    return indent(f"{copy['comment']}```{language}\n{code}\n```\n", copy["margin"])


def _row(cells):
    escaped = [cell.replace("|", r"\|") for cell in cells]
    return f"| {' | '.join(escaped)} |\n"


def _table(copy):
    header, *rows = TABLES[copy["name"]]()
    rule = "|---" * len(header) + "|\n"
    return "".join([copy["comment"], _row(header), rule, *map(_row, rows)])


def with_current_copies(page, text):
    """Return a page's text with each copy made afresh."""
    text = COPY.sub(lambda copy: _code_block(page, copy), text)
    return TABLE.sub(_table, text)


if __name__ == "__main__":
    for path in PAGES:
        old = path.read_text("utf-8")
        new = with_current_copies(path, old)
        if new != old:
            path.write_text(new, "utf-8", newline="\n")
