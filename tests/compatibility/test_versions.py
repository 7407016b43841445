"""The previous release can be unpacked, and a missing commit fails a test only on request."""

import re

import pytest

from tests.compatibility import versions
from tests.compatibility.versions import (
    CURRENT,
    PREVIOUS,
    PREVIOUS_COMMIT,
    REQUIRE_VARIABLE,
    read_history,
    unpack,
)

SKIPPED = pytest.skip.Exception
FAILED = pytest.fail.Exception


def test_the_previous_release_is_named_by_a_whole_hash_and_no_tag():
    assert re.fullmatch("[0-9a-f]{40}", PREVIOUS_COMMIT)


@pytest.mark.long
def test_the_commit_of_the_previous_release_is_an_ancestor():
    commits_of_other_branches = read_history("rev-list", PREVIOUS_COMMIT, "--not", "HEAD")
    assert not commits_of_other_branches


def test_the_previous_release_is_the_one_before_todays():
    major, minor = PREVIOUS.split(".")
    assert CURRENT in (f"{major}.{int(minor) + 1}", f"{int(major) + 1}.0")


@pytest.mark.parametrize("missing", ["commit", "git"])
@pytest.mark.parametrize(("variable", "outcome"), [("CI", SKIPPED), (REQUIRE_VARIABLE, FAILED)])
def test_only_our_own_variable_turns_the_skip_into_a_failure(
    missing, variable, outcome, monkeypatch, tmp_path
):
    monkeypatch.delenv(REQUIRE_VARIABLE, raising=False)
    monkeypatch.setenv(variable, "1")
    if missing == "commit":
        monkeypatch.setattr(versions, "PREVIOUS_COMMIT", "f" * 40)
    else:
        monkeypatch.setenv("PATH", str(tmp_path))
    # Both are caught, because a skip that escaped would only skip this test.
    with pytest.raises((SKIPPED, FAILED), match="needs the git history") as raised:
        unpack(tmp_path)
    assert raised.type is outcome


@pytest.mark.long
def test_all_folders_share_their_packages(tmp_path):
    first = unpack(tmp_path / "first") / "trio_gossip"
    second = unpack(tmp_path / "second") / "trio_gossip"
    assert first.samefile(second)


@pytest.mark.long
def test_two_workers_can_unpack_a_version_at_the_same_time(monkeypatch, tmp_path):
    extract = versions._extract

    def extract_while_overtaken(*arguments):
        monkeypatch.setattr(versions, "_extract", extract)
        unpack(tmp_path / "fast")
        extract(*arguments)

    monkeypatch.setattr(versions, "SHARED_PACKAGES", tmp_path / "shared")
    monkeypatch.setattr(versions, "_extract", extract_while_overtaken)
    unpack(tmp_path / "slow")
    module = "trio_gossip/__init__.py"
    assert (tmp_path / "slow" / module).samefile(tmp_path / "fast" / module)
