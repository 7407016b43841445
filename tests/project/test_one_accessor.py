"""A check that tests reach a member's driver only through ``driver_of``."""

import re

import pytest

from tests.project.files import ROOT, project_files

# This searches the text, so that it also covers programs in strings. A stand-in may have the
# attribute itself.
READ = re.compile(r"(?<!\bself)\._driver\b")


@pytest.mark.lint
@pytest.mark.long
def test_only_the_accessor_reads_the_driver_of_a_member():
    readers = [
        path.relative_to(ROOT).as_posix()
        for path in project_files(ROOT / "tests", ".py")
        if path.name != "test_one_accessor.py" and READ.search(path.read_text())
    ]
    assert readers == ["tests/drivers.py"], "use driver_of"
