"""The text that pages copy from the source: ``python -m tests.project.copies`` writes it again.

No built manual is hosted, so the first pages must show their code when they are read as files.
A comment names the source of the block that follows it::

    .. copy of ../examples/recipes.py, from "CODE_SECONDS =" until "def serve_thumbnails"

The part may also be ``, function NAME``. Without a part, the block has the whole file.
"""

import ast
import re
import textwrap

from tests.project.files import ROOT
from trio_gossip._bootstrap.options.table import OPTIONS

START_PAGES = sorted((ROOT / "docs/start").glob("*.rst"))
ENVIRONMENT_PAGE = ROOT / "docs/reference/environment.rst"
PAGES = [*START_PAGES, ENVIRONMENT_PAGE]

_COPY = re.compile(r"^\.\. copy of (.+)\n\n\.\. .+\n(?:\n*   .+\n)*", re.MULTILINE)
_SOURCE = re.compile(r'([^,]+)(?:, function (\w+)|, from "(.+?)"(?: until "(.+?)")?)?')
_FIRST_OPTIONS = ("join", "key", "keyring", "cluster", "store", "bind", "advertise", "name", "tag")


def _code_block(page, source):
    name, function, start, end = _SOURCE.fullmatch(source).groups()
    text = (page.parent / name).read_text()
    if function:
        (node,) = (node for node in ast.parse(text).body if getattr(node, "name", "") == function)
        text = ast.get_source_segment(text, node)
    if start:
        text = text[text.index(f"\n{start}") :]
    if end:
        text = text[: text.index(f"\n{end}")]
    language = "python" if name.endswith(".py") else "text"
    return f".. code-block:: {language}\n\n{textwrap.indent(text.strip(), '   ')}\n"


def _meaning_of(option):
    """Return an option's help, with variables in place of flags."""
    variables = {f"--{other.name}": other.variable for other in OPTIONS}
    meaning = option.help.replace("Repeatable", "A list")
    meaning = re.sub(r"--[a-z-]+", lambda flag: variables.get(flag[0], flag[0]), meaning)
    meaning = re.sub(r"--[a-z-]+|TRIO_\w+|\{\w+\}", r"``\g<0>``", meaning)
    return meaning if option.is_for_programs else f"{meaning} For agents only."


def _table_of_variables():
    """Return the table, with the common variables first, and those for agents last."""
    by_name = {option.name: option for option in OPTIONS}
    first = [by_name.pop(name) for name in _FIRST_OPTIONS]
    others = sorted(by_name.values(), key=lambda option: not option.is_for_programs)
    rows = [("Variable", "Value", "Meaning")]
    for option in first + others:
        value = f"``{option.metavar.replace('|', ' | ')}``" if option.metavar else "boolean"
        rows.append((f"``{option.variable}``", value, _meaning_of(option)))

    table = ".. list-table::\n   :header-rows: 1\n\n"
    for variable, value, meaning in rows:
        wrapped = "\n       ".join(textwrap.wrap(meaning, 120, break_on_hyphens=False))
        table += f"   * - {variable}\n     - {value}\n     - {wrapped}\n"
    return table


def with_current_copies(page, text):
    """Return a page's text with each copy made afresh."""

    def copy(match):
        source = match[1]
        block = _table_of_variables() if source == "the options" else _code_block(page, source)
        return f".. copy of {source}\n\n{block}"

    return _COPY.sub(copy, text)


if __name__ == "__main__":
    for path in PAGES:
        path.write_text(with_current_copies(path, path.read_text()))
