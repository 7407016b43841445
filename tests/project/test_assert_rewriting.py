"""A failed assertion in a helper shows its values."""

import shutil
import subprocess
import sys

import pytest

from tests import assert_rewriting
from tests.engine import bench


def test_a_helper_is_imported_by_the_loader_that_rewrites_tests():
    assert bench.__spec__.loader is __spec__.loader


@pytest.mark.long
@pytest.mark.sockets
def test_helpers_show_their_values_although_a_plugin_has_imported_their_package(tmp_path):
    tests = tmp_path / "tests"
    (tests / "tool").mkdir(parents=True)
    (tests / "package").mkdir()
    shutil.copy(assert_rewriting.__file__, tests)
    (tests / "conftest.py").write_text("import tests.assert_rewriting\n")
    (tests / "tool/plugin.py").write_text("import tests.tool.early\n")
    for helper in ("top.py", "package/__init__.py", "tool/early.py", "tool/late.py"):
        (tests / helper).write_text("def check(number):\n    assert number == 0\n")
    (tests / "test_it.py").write_text(
        "from tests import package, top\n"
        "from tests.tool import late\n"
        "def test_top(): top.check(1)\n"
        "def test_package(): package.check(2)\n"
        "def test_late(): late.check(3)\n"
    )

    command = [sys.executable, "-m", "pytest", "-Werror", "-pno:asyncio", "-ptests.tool.plugin"]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False
    )
    for number in (1, 2, 3):
        assert f"assert {number} == 0" in done.stdout, done.stderr
