"""Members of an older version and of the present one are one cluster: upgrades go host by host.

There are three of each, all real processes. Whatever a test waits for, it fails if meanwhile a
member that was not killed is called failed: see ``mixed.py``.
"""

from contextlib import closing

import pytest

from tests.project.mixed import ROOT, MixedCluster, unpack

pytestmark = pytest.mark.sockets

OLD = "c75463dda993329b81f20aec072c4f31e0a7202c"
"""The older version: a commit of this project. Take a later one when the wire has a new version."""

BETWEEN = "ceea515"
"""A later one, which also compares state in its own way."""

of_each_version = pytest.mark.parametrize("version", ["old", "new"])


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    versions = {"old": unpack(OLD, tmp_path_factory.mktemp("old")), "new": ROOT}
    with closing(MixedCluster(versions, size=3)) as cluster:
        cluster.complete()  # where that fails no test has to wait for it again
        yield cluster


@pytest.fixture
def cluster(members):
    """Six members that count each other, whatever the test before has done."""
    members.complete()
    return members


def test_members_that_join_through_the_other_version_find_everybody(cluster):
    assert cluster.names == ["old-1", "old-2", "old-3", "new-1", "new-2", "new-3"]
    cluster.all_count_each_other()


@of_each_version
def test_pings_are_answered_to_both_versions(cluster, version):
    """Without answers members probe in other ways, and a false alarm may come after this test."""
    asked = f"{version}-1"
    for name in cluster.names:
        if name != asked:
            cluster.do(name, "ping", asked)
    cluster.all_tell("Answered", asked, but=asked)


@of_each_version
@pytest.mark.parametrize("size", [20, 5000], ids=["by packet", "by stream"])
def test_a_broadcast_reaches_both_versions(cluster, version, size):
    text = f"from-{version}".ljust(size, ".")
    cluster.do(f"{version}-1", "broadcast", text)
    cluster.all_tell("MessageReceived", text, but=f"{version}-1")


@of_each_version
@pytest.mark.parametrize("size", [20, 5000], ids=["by packet", "by stream"])
def test_a_shared_value_reaches_both_versions(cluster, version, size):
    value = f"of-{version}".ljust(size, ".")
    cluster.do(f"{version}-1", "write", "key", value)
    cluster.all_tell("StateChange", f"key {value}")


@pytest.mark.long
@of_each_version
def test_who_says_goodbye_has_left_for_everybody(cluster, version):
    gone = cluster.leave(f"{version}-2")
    cluster.all_tell("MemberLeft", gone)
    again = cluster.start(f"{version}-2")
    cluster.all_tell("MemberJoined", again, but=f"{version}-2")


@pytest.mark.long
@of_each_version
def test_who_is_killed_has_failed_for_everybody_until_it_is_back(cluster, version):
    dead = cluster.kill(f"{version}-2")
    cluster.all_tell("MemberFailed", dead)
    again = cluster.start(f"{version}-2")
    cluster.all_tell("MemberJoined", again, but=f"{version}-2")
    cluster.all_count_each_other()


@pytest.mark.long
@of_each_version
def test_who_is_restarted_at_once_is_counted_by_everybody(cluster, version):
    """Some may call it failed before it is back. To others it is a member all the time."""
    cluster.kill(f"{version}-3")
    cluster.start(f"{version}-3")
    cluster.all_count_each_other()


@pytest.mark.long
def test_a_member_that_knows_no_questions_says_so(tmp_path_factory):
    versions = {"between": unpack(BETWEEN, tmp_path_factory.mktemp("between")), "new": ROOT}
    with closing(MixedCluster(versions, size=1)) as cluster:
        cluster.complete()
        cluster.do("new-1", "ask", "between-1")
        text = "between-1 refused the RPC connection: between-1 has no service 3"
        cluster.all_tell("QuestionRefusedError", text, but="between-1")
        cluster.all_count_each_other()


@pytest.mark.long
def test_all_state_is_the_same_when_a_rolling_update_is_over(tmp_path_factory):
    """Each version writes, changes and deletes keys, also such as another one wrote."""
    versions = {"new": ROOT}
    for name, commit in (("old", OLD), ("between", BETWEEN)):
        versions[name] = unpack(commit, tmp_path_factory.mktemp(name))
    with closing(MixedCluster(versions, size=1)) as cluster:
        cluster.complete()
        state = {}

        def write(name, key, value):
            cluster.do(name, "write", key, value)
            state[key] = f"{name}/{key}={value}"

        def everybody_holds_it(*own):
            expected = ",".join(sorted([*state.values(), *own]))
            for name in cluster.names:
                cluster.do(name, "hold", expected)
            cluster.all_tell("Holds", expected)

        for name in cluster.names:
            for key in ("kept", "changed", "deleted"):
                write(name, f"{key}-{name}", "1")
            cluster.do(name, "write-own", "load", "1")
        everybody_holds_it(*(f"{name}/load=1" for name in cluster.names))
        for name, other in (("old", "between"), ("between", "new"), ("new", "old")):
            write(f"{name}-1", f"changed-{other}-1", "2")
            cluster.do(f"{name}-1", "delete", f"deleted-{other}-1")
            del state[f"deleted-{other}-1"]
            cluster.do(f"{name}-1", "delete-own", "load")
        for name in ("old-1", "between-1"):
            cluster.update(name, "new")
            write(name, f"kept-{name}", "3")
            cluster.do(name, "write-own", "load", "4")
        cluster.all_count_each_other()
        everybody_holds_it("old-1/load=4", "between-1/load=4")


@pytest.mark.long
@pytest.mark.parametrize("commit", [OLD[:7], BETWEEN, "c5995c5"])
def test_a_write_that_gossip_loses_is_repaired_between_versions(commit, tmp_path, monkeypatch):
    """Gossip never carries the key ``unheard``: see ``telling.py``."""
    monkeypatch.setenv("MEMBER_SETTINGS", '{"push_pull_interval": 2.0}')
    versions = {"old": unpack(commit, tmp_path), "new": ROOT}
    with closing(MixedCluster(versions, size=1)) as cluster:
        cluster.complete()
        # The later writes come after the exchange of state that belongs to the join.
        for number, writer in enumerate(["old-1", "new-1"] * 2):
            cluster.do(writer, "write", "unheard", str(number))
            cluster.all_tell("StateChange", f"unheard {number}")
