"""The documents work on a code host: their links lead somewhere, and nothing needs a build."""

import re
from functools import cache
from pkgutil import resolve_name

import pytest

from tests.project.files import ROOT, project_files
from tests.project.pages import CODE_BLOCK, DOCS

CODE_SPAN = re.compile(r"(`+).+?\1", re.DOTALL)
RELATIVE_LINK = re.compile(r"\]\((?!https?://)([^)]+)\)")
# These match text in which each code span has been emptied.
ROLE_OR_DIRECTIVE = re.compile(r"(?:\{\w+\}|:\w+:)``|``_|^ *\.\. \S+:|^\(\S+\)=", re.MULTILINE)

each_document = pytest.mark.parametrize(
    "path", project_files(ending=".md"), ids=lambda path: str(path.relative_to(ROOT))
)


def without_code(text):
    return CODE_SPAN.sub("``", CODE_BLOCK.sub("", text))


def anchor_of(heading):
    return re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-")


@cache
def anchors_in(path):
    """Return the anchors that a code host gives to a page's labels and headings."""
    text = CODE_BLOCK.sub("", path.read_text("utf-8"))
    if path.suffix == ".rst":
        labels = re.findall(r"(?m)^\.\. _([\w-]+):$", text)
        headings = re.findall(r"(?m)^(.+)\n[-=~]{3,}$", text)
    else:
        labels = re.findall(r'<a id="([\w-]+)"></a>', text)
        headings = re.findall(r"(?m)^#+ (.+)$", text)
    return {*labels, *map(anchor_of, headings)}


def leads_somewhere(page, link):
    name, _, anchor = link.partition("#")
    target = (page.parent / name).resolve() if name else page
    if not target.exists():
        return False
    if target.suffix == ".rst" and anchor.startswith("trio_gossip"):
        # Only the build has the anchors of the API. It checks that this page has the object.
        try:
            resolve_name(anchor)
        except (ImportError, AttributeError):
            return False
        return True
    return not anchor or anchor in anchors_in(target)


def find_dead_links(page):
    links = RELATIVE_LINK.findall(without_code(page.read_text("utf-8")))
    return [link for link in links if not leads_somewhere(page, link)]


def find_sphinx_markup(text):
    return re.findall(r"```\{.*", text) + ROLE_OR_DIRECTIVE.findall(without_code(text))


@each_document
def test_every_relative_link_leads_to_a_file_and_its_anchor(path):
    assert find_dead_links(path) == []


def test_the_index_visibly_links_every_page():
    index = DOCS / "index.md"
    links = RELATIVE_LINK.findall(without_code(index.read_text("utf-8")))
    linked = {DOCS / link for link in links}
    pages = {*project_files(DOCS, ".md"), *project_files(DOCS, ".rst")}
    assert pages - linked == {index}


def test_dead_links_are_told_from_live_ones(tmp_path):
    live = ["page.md", "#label", "page.md#whats-new", "api.rst#keys", "api.rst#trio_gossip.Gap"]
    dead = ["gone.md", "#comment", "page.md#keys", "api.rst#label", "api.rst#trio_gossip.Gone"]
    text = '<a id="label"></a>\n\n# What\'s `new`\n\n```python\n# comment\ncalls[0](x)\n```\n'
    text += "".join(f"[`text`]({link})\n" for link in live + dead)
    (tmp_path / "page.md").write_text(text)
    (tmp_path / "api.rst").write_text(".. _keys:\n")
    assert find_dead_links(tmp_path / "page.md") == dead


@each_document
def test_no_document_has_markup_that_only_sphinx_understands(path):
    assert find_sphinx_markup(path.read_text("utf-8")) == []


@pytest.mark.parametrize(
    "text", [":ref:`a`", "{ref}`a`", "`A title`_", ".. note::", "(a)=", "```{include} a\n```"]
)
def test_markup_for_sphinx_is_noticed(text):
    assert find_sphinx_markup(text)


def test_only_generated_pages_are_restructuredtext():
    for path in project_files(ending=".rst"):
        text = path.read_text("utf-8")
        is_overview = path == DOCS / "reference/api/index.rst"
        assert is_overview or re.search(r"\.\. auto\w+::", text), path
        assert "include::" not in text, path
