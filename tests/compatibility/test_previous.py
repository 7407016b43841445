"""``make test-previous`` pairs the old tests with today's source, and lists what fails."""

import pytest

from tests.compatibility import previous
from tests.compatibility.versions import COMMITS, VERSIONS

pytestmark = pytest.mark.long


def test_an_old_test_that_todays_source_fails_is_listed(tmp_path, capfd):
    previous.check_out(VERSIONS[-1], tmp_path)
    (tmp_path / "test_renamed.py").write_text("from trio_gossip import _renamed\n")
    # Every release asserts that its table has all earlier versions, and it lacks its own row.
    outdated = (
        "tests/compatibility/test_versions.py"
        "::test_every_earlier_version_that_peers_recognize_has_a_row"
    )

    assert previous.run_quick_tests(tmp_path, ["test_renamed.py", outdated]) == 1

    output = capfd.readouterr().out
    assert "ERROR test_renamed.py" in output
    assert f"FAILED {outdated}" in output


def test_a_missing_release_is_an_error_and_not_a_clean_run(monkeypatch):
    monkeypatch.setitem(COMMITS, VERSIONS[-1], "f" * 40)
    assert "needs the git history" in previous.main([])
