"""No page or source file names a release before the previous one, except for a stored format."""

import re

import pytest

from tests.compatibility.versions import PREVIOUS
from tests.project.files import ROOT, project_files

NAMED_RELEASE = re.compile(
    r"\b(?:versions?|releases?|members? of|trio-gossip|before|since)\s+(\d+\.\d+)\b(?! ?s\b)",
    re.IGNORECASE,
)
TEXT_FILES = (".md", ".rst", ".py", ".yaml", ".json", ".toml", ".js", ".html")


def as_numbers(version):
    return tuple(map(int, version.split(".")))


def names_an_old_release(line):
    if re.search(r"\bstores?\b", line):
        return False
    return any(as_numbers(named) < as_numbers(PREVIOUS) for named in NAMED_RELEASE.findall(line))


@pytest.mark.long
@pytest.mark.lint
def test_no_page_or_source_file_names_a_release_before_the_previous_one():
    found = []
    for path in project_files():
        is_test_code = path.is_relative_to(ROOT / "tests") and path.suffix != ".md"
        if is_test_code or path.suffix not in TEXT_FILES:
            continue
        for number, line in enumerate(path.read_text("utf-8").splitlines(), 1):
            if names_an_old_release(line):
                found.append(f"{path.relative_to(ROOT)}:{number}: {line.strip()}")
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    "line", ["Version 0.7 ignores it.", "a member of 0.9", "servers before 0.11, which"]
)
def test_an_old_release_is_noticed(line):
    assert names_an_old_release(line)


@pytest.mark.parametrize(
    "line",
    [
        f"a member of {PREVIOUS}",
        "a store of version 0.6",
        "pycrdt 0.14",
        "before 0.5 s have passed",
    ],
)
def test_the_previous_release_a_stored_format_and_other_numbers_pass(line):
    assert not names_an_old_release(line)
