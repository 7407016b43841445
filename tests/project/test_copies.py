"""The first pages can be read as files, and what they copy equals its source."""

import pytest

from tests.project.copies import ENVIRONMENT_PAGE, PAGES, START_PAGES, with_current_copies
from tests.project.files import ROOT
from trio_gossip._bootstrap.options.table import OPTIONS


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_each_copy_equals_its_source(page):
    text = page.read_text()
    assert text == with_current_copies(page, text), "run python -m tests.project.copies"


def test_an_outdated_copy_is_noticed():
    page = ROOT / "docs/start/from_redis.rst"
    outdated = page.read_text().replace("def hash_key(", "def hash_it(")
    assert outdated != with_current_copies(page, outdated) == page.read_text()


def test_no_first_page_leaves_its_code_to_the_build():
    assert not [page.name for page in START_PAGES if "literalinclude" in page.read_text()]


def test_each_variable_has_a_row():
    text = ENVIRONMENT_PAGE.read_text()
    assert not [option.name for option in OPTIONS if f"* - ``{option.variable}``" not in text]
