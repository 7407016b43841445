"""The table of what can be lost or repeated names only reports that the code has."""

import ast
import re
from functools import cache

import pytest

import trio_gossip
from tests.project.files import ROOT
from tests.project.pages import DOCS
from tests.project.test_docs import counter_descriptions

pytestmark = pytest.mark.long

ALERTS = re.findall(r"alert: (\w+)", (DOCS / "deploy/alerts.yaml").read_text("utf-8"))


def read_rows():
    """Return the four cells of each row, without the header and the titles of the groups."""
    page = (DOCS / "operate/losses.md").read_text("utf-8")
    table = re.search(r"(?m)^\|---.*\n((?:\|.*\n)+)", page)[1]
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines()]
    return [row for row in rows if not row[0].startswith("**")]


@cache
def member_sources():
    package = ROOT / "trio_gossip"
    paths = [package / "cli/agent/agent.py"]
    for path in package.rglob("[!.]*.py"):
        if path.relative_to(package).parts[0] not in ("cli", "testing", "web"):
            paths.append(path)
    return [path.read_text("utf-8") for path in paths]


@cache
def strings_of(source):
    """Return the strings in a module, without docstrings."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = [node for node in nodes if isinstance(node, ast.Constant)]
    return "\n".join(str(node.value) for node in constants if node not in docstrings)


def is_known_warning(text):
    """Return whether a string in a member's code contains the text.

    Many warnings are put together far from the call that logs them, so all strings count.
    """
    # Parsing is slow, so only the modules that have all the words are parsed, the shortest first.
    words = re.findall(r"\w+", text)
    candidates = [source for source in member_sources() if all(word in source for word in words)]
    return any(text in strings_of(source) for source in sorted(candidates, key=len))


def is_known_sign(prefix, name):
    """Return whether the code has a name of the third column. The text before it gives its kind."""
    if prefix == "[":
        return name in counter_descriptions()  # `make lint` compares them with the code
    if name.startswith("Gossip"):
        return name in ALERTS
    if name.startswith("statistics()."):
        return hasattr(trio_gossip.ClusterStatistics, name.removeprefix("statistics()."))
    return name in trio_gossip.__all__


def unknown_names(warnings, signs):
    """Return the code spans of a row's warnings and signs that the code does not have."""
    quoted = re.findall(r"`(.+?)`", warnings)
    named = re.findall(r"(\[|)`(.+?)`", signs)
    unknown = [text for text in quoted if not is_known_warning(text)]
    return unknown + [name for prefix, name in named if not is_known_sign(prefix, name)]


def test_the_code_has_every_report_that_the_table_names():
    rows = read_rows()
    assert len(rows) > 20
    unknown = [name for _, warnings, signs, _ in rows for name in unknown_names(warnings, signs)]
    assert unknown == []


def test_each_row_links_to_a_guide_and_names_a_report_or_says_that_there_is_none():
    for case, warnings, signs, _ in read_rows():
        assert re.search(r"\]\((\.\./guides/|\.\./reference/cli\.md|\w+\.md)", case), case
        if warnings.startswith("not reported"):
            assert not signs, case
        else:
            assert "`" in warnings + signs, case


def test_each_row_says_how_to_prevent_its_case():
    assert [case for case, _, _, prevention in read_rows() if not prevention] == []


@pytest.mark.parametrize(
    ("warnings", "signs", "wrong"),
    [
        ("`missed the period of` or `skipped the period of`", "", "skipped the period of"),
        ("`Warn of a run that does not stop`", "", "Warn of a run that does not stop"),
        ("", "[`job_missed`](counters.md), [`job_mised`](counters.md)", "job_mised"),
        ("", "`GossipNotSaving`, `GossipNotSaved`", "GossipNotSaved"),
        ("", "`Gap`, `Hole`", "Hole"),
        ("", "`statistics().unread`", "statistics().unread"),
    ],
    ids=["warning", "docstring", "counter", "alert", "class", "statistic"],
)
def test_a_wrong_name_is_noticed(warnings, signs, wrong):
    assert unknown_names(warnings, signs) == [wrong]
