"""``make test-previous`` pairs the old tests with today's source, and lists what fails."""

import pytest

from tests.compatibility import previous
from tests.compatibility.versions import CURRENT

pytestmark = pytest.mark.long

OUTDATED_TEST = f"""
from trio_gossip._util.version import VERSION

def test_version():
    assert not VERSION.startswith("{CURRENT}.")
"""


def test_an_old_test_that_todays_source_fails_is_listed(tmp_path, capfd):
    previous.check_out(tmp_path)
    (tmp_path / "test_renamed.py").write_text("from trio_gossip import _renamed\n")
    (tmp_path / "test_outdated.py").write_text(OUTDATED_TEST)

    assert previous.run_quick_tests(tmp_path, ["test_renamed.py", "test_outdated.py"]) == 1

    output = capfd.readouterr().out
    assert "ERROR test_renamed.py" in output
    assert "FAILED test_outdated.py::test_version" in output


def test_a_missing_release_is_an_error_and_not_a_clean_run(monkeypatch):
    monkeypatch.setattr(previous, "PREVIOUS_COMMIT", "f" * 40)
    assert "needs the git history" in previous.main([])
