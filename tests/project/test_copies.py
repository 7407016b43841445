"""What the pages copy equals its source."""

import re

import attrs
import pytest

from tests.project.copies import COPY, PAGES, TABLE, TABLES, with_current_copies
from tests.project.pages import DOCS, code_blocks, load
from trio_gossip import Config
from trio_gossip._bootstrap.options.table import OPTIONS

SOURCE = "A = 1\nB = 2\nclass C:\n    @property\n    def d(self): ...\n"
REGENERATE = "run python -m tests.project.copies"

as_markdown = load("_ext", "docstrings").as_markdown


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_each_copy_equals_its_source(page):
    text = page.read_text("utf-8")
    current = with_current_copies(page, text)
    # pytest is slow to explain the difference between two long strings.
    assert text.split("\n") == current.split("\n"), REGENERATE


@pytest.mark.parametrize(
    ("name", "copied"),
    [
        ("start/from_redis.md", "async def revoke("),
        ("reference/settings.md", "| `floor_silent` |"),
        ("reference/counters.md", "| `topic_gap` |"),
    ],
)
def test_an_outdated_copy_is_noticed(name, copied):
    page = DOCS / name
    outdated = page.read_text().replace(copied, copied.upper())
    assert outdated != with_current_copies(page, outdated) == page.read_text(), REGENERATE


def test_no_copy_escapes_the_check_by_a_misspelled_comment():
    for page in PAGES:
        rest = TABLE.sub("", COPY.sub("", page.read_text()))
        assert not re.findall(r"<!--(?! sidebar).*", rest), page


def copy_part(folder, part):
    (folder / "source.py").write_text(SOURCE)
    text = with_current_copies(folder / "page.md", f"<!-- copy of source.py{part} -->\n")
    (code,) = code_blocks(text, "python")
    return code


@pytest.mark.parametrize(
    ("part", "code"),
    [
        ("", SOURCE),
        (", definition of C.d", "@property\ndef d(self): ...\n"),
        (', from "B =" until "class"', "B = 2\n"),
        (', through "B ="', "A = 1\nB = 2\n"),
    ],
)
def test_a_comment_selects_a_part_of_its_source(tmp_path, part, code):
    assert copy_part(tmp_path, part) == code


@pytest.mark.parametrize("part", [", definition of C.gone", ', until "gone"', ", lines 1 to 2"])
def test_a_part_that_cannot_be_found_is_an_error(tmp_path, part):
    with pytest.raises(LookupError):
        copy_part(tmp_path, part)


def test_each_copied_example_has_a_link_to_its_file():
    for page in PAGES:
        text = page.read_text()
        for copy in COPY.finditer(text):
            is_output = copy["file"].endswith((".out", ".txt"))
            assert is_output or f"]({copy['file']})" in text, page


def test_each_table_is_on_a_page():
    shown = {table["name"] for page in PAGES for table in TABLE.finditer(page.read_text())}
    assert shown == set(TABLES)


def test_each_variable_has_a_row():
    text = (DOCS / "reference/environment.md").read_text()
    assert not [option.name for option in OPTIONS if f"\n| `{option.variable}` |" not in text]


def test_each_setting_has_a_default_and_a_meaning():
    _header, *rows = TABLES["settings"]()
    described = {name.strip("`") for name, default, _, meaning in rows if default and meaning}
    assert described == set(attrs.fields_dict(Config)), "give each field of Config a docstring"


def test_a_setting_names_only_the_profiles_that_change_it():
    defaults = {name: (default, others) for name, default, others, _ in TABLES["settings"]()}
    assert defaults["`rto_floor`"] == ("0.1", "wan: 0.5, local: 0.05")
    assert defaults["`cluster`"] == ('`""`', "")


@pytest.mark.parametrize(
    ("docstring", "markdown"),
    [
        ("``a``, or\n    ``b``", "`a`, or `b`"),
        (":exc:`~trio_gossip.JoinError` of :meth:`Cluster.join`", "`JoinError` of `Cluster.join`"),
        (":doc:`/reference/settings`", "[Settings](../reference/settings.md)"),
        (":ref:`all-settings`", "[All settings](../reference/settings.md#all-settings)"),
        (":ref:`the\n  rest <all-settings>`", "[the rest](../reference/settings.md#all-settings)"),
    ],
)
def test_roles_become_code_spans_and_links(docstring, markdown):
    assert as_markdown(docstring) == markdown


@pytest.mark.parametrize("docstring", [":doc:`/missing`", ":ref:`missing`", ":missing:`a`"])
def test_a_role_that_cannot_be_translated_is_an_error(docstring):
    with pytest.raises(LookupError, match="missing"):
        as_markdown(docstring)
