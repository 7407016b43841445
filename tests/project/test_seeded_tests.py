"""A check that ``make soak`` reaches each test that is parametrized over numeric seeds."""

import ast
import re

import pytest

from tests.project.files import ROOT, project_files

FIXED = {
    # These compare the manual's figures with the seeds from which they were measured.
    "tests/benchmarks/test_memberlist_rules.py",
    "tests/project/test_detector_page.py",
}
# A list of strings holds the addresses or names of seed members.
OVER_SEEDS = re.compile(r"""parametrize\(\s*['"](gossip_)?seed['"],(?!\s*[\[(]?['"])""")


def unreached(source):
    """Return the names of the tests that list their own seeds."""
    if not OVER_SEEDS.search(source):
        return []  # parsing every file would take seconds
    return [
        node.name
        for node in ast.walk(ast.parse(source))
        for decorator in getattr(node, "decorator_list", [])
        if OVER_SEEDS.search(ast.unparse(decorator))
    ]


@pytest.mark.lint
@pytest.mark.long
def test_seeded_tests_get_their_seeds_from_the_mark_history():
    found = [
        f"{path}::{name}"
        for path in project_files(ROOT / "tests", ".py")
        if path.relative_to(ROOT).as_posix() not in FIXED
        for name in unreached(path.read_text())
    ]
    assert not found, "use the mark history; see 'Random histories' in tests/README.md"


# These are not in the decorator, where the check above would take them for real.
EXAMPLES = [
    ('parametrize("seed", range(3))', ["test_new"]),
    ('parametrize("gossip_seed", [1, 2])', ["test_new"]),
    ('parametrize("seed", ["localhost"])', []),
    ("history(3)", []),
]


@pytest.mark.parametrize(("mark", "expected"), EXAMPLES)
def test_only_a_list_of_numeric_seeds_is_reported(mark, expected):
    assert unreached(f"@pytest.mark.{mark}\ndef test_new(): ...") == expected
