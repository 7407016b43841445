"""The table of versions is complete, and a missing commit fails a test only on request."""

import re

import pytest

from tests.compatibility import versions
from tests.compatibility.versions import (
    COMMITS,
    REQUIRE_VARIABLE,
    current_version,
    read_history,
    unpack,
)
from trio_gossip.codec._services import RELEASES

SKIPPED = pytest.skip.Exception
FAILED = pytest.fail.Exception


def test_the_table_holds_whole_hashes_and_no_tags():
    for commit in COMMITS.values():
        assert re.fullmatch("[0-9a-f]{40}", commit)


@pytest.mark.long
def test_every_commit_of_the_table_is_an_ancestor():
    commits_of_other_branches = read_history("rev-list", *COMMITS.values(), "--not", "HEAD")
    assert not commits_of_other_branches


def test_every_earlier_version_that_peers_recognize_has_a_row():
    current = current_version()
    # The oldest entries stand for several versions, such as "0.2 or 0.3".
    recognized = {version for name, _ in RELEASES for version in re.findall(r"[\d.]+", name)}
    assert recognized - {current} <= set(COMMITS)


@pytest.mark.parametrize("missing", ["commit", "git"])
@pytest.mark.parametrize(("variable", "outcome"), [("CI", SKIPPED), (REQUIRE_VARIABLE, FAILED)])
def test_only_our_own_variable_turns_the_skip_into_a_failure(
    missing, variable, outcome, monkeypatch, tmp_path
):
    monkeypatch.delenv(REQUIRE_VARIABLE, raising=False)
    monkeypatch.setenv(variable, "1")
    if missing == "commit":
        monkeypatch.setitem(COMMITS, "0.1", "f" * 40)
    else:
        monkeypatch.setenv("PATH", str(tmp_path))
    # Both are caught, because a skip that escaped would only skip this test.
    with pytest.raises((SKIPPED, FAILED), match="needs the git history") as raised:
        unpack("0.1", tmp_path)
    assert raised.type is outcome


@pytest.mark.long
def test_only_folders_of_one_version_share_their_packages(tmp_path):
    first = unpack("0.1", tmp_path / "first") / "trio_gossip"
    second = unpack("0.1", tmp_path / "second") / "trio_gossip"
    later = unpack("0.2", tmp_path / "later") / "trio_gossip"
    assert first.samefile(second)
    assert not first.samefile(later)


@pytest.mark.long
def test_two_workers_can_unpack_a_version_at_the_same_time(monkeypatch, tmp_path):
    extract = versions._extract

    def extract_while_overtaken(*arguments):
        monkeypatch.setattr(versions, "_extract", extract)
        unpack("0.1", tmp_path / "fast")
        extract(*arguments)

    monkeypatch.setattr(versions, "SHARED_PACKAGES", tmp_path / "shared")
    monkeypatch.setattr(versions, "_extract", extract_while_overtaken)
    unpack("0.1", tmp_path / "slow")
    module = "trio_gossip/__init__.py"
    assert (tmp_path / "slow" / module).samefile(tmp_path / "fast" / module)
