"""Members of an older version and the current version form one cluster, for rolling upgrades.

Three real processes run each version. Every wait fails if a member that was not killed is declared
failed in the meantime; see ``mixed.py``.
"""

from contextlib import closing

import pytest

from tests.compatibility.mixed import MixedCluster
from tests.compatibility.versions import VERSIONS, unpack
from tests.project.files import ROOT
from tests.tiers import oldest_and_newest

pytestmark = pytest.mark.sockets

OLDEST = "0.1"
"""The version of the old members. Use a later one when the wire protocol version changes."""

BETWEEN = "0.2"
"""A later version, which also has its own way of comparing state."""

of_each_version = pytest.mark.parametrize("version", ["old", "new"])


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    versions = {"old": unpack(OLDEST, tmp_path_factory.mktemp("old")), "new": ROOT}
    with closing(MixedCluster(versions, size=3)) as cluster:
        cluster.complete()  # if this fails, the tests do not each wait for it again
        yield cluster


@pytest.fixture
def cluster(members):
    """Provide a converged cluster of six members, whatever the previous test did."""
    members.complete()
    return members


@pytest.mark.long
def test_members_that_join_through_the_other_version_see_all_members(cluster):
    assert cluster.names == ["old-1", "old-2", "old-3", "new-1", "new-2", "new-3"]
    cluster.all_count_each_other()


@of_each_version
def test_a_member_acks_pings_from_both_versions(cluster, version):
    """Missing acks trigger fallback probes, so a false failure might only appear after this
    test.
    """
    target = f"{version}-1"
    for name in cluster.names:
        if name != target:
            cluster.do(name, "ping", target)
    cluster.wait_all_report("Answered", target, but=target)


@of_each_version
@pytest.mark.parametrize("size", [20, 5000], ids=["by packet", "by stream"])
def test_a_broadcast_reaches_both_versions(cluster, version, size):
    text = f"from-{version}".ljust(size, ".")
    cluster.do(f"{version}-1", "broadcast", text)
    cluster.wait_all_report("MessageReceived", text, but=f"{version}-1")


@of_each_version
@pytest.mark.parametrize("size", [20, 5000], ids=["by packet", "by stream"])
def test_a_shared_value_reaches_both_versions(cluster, version, size):
    value = f"of-{version}".ljust(size, ".")
    cluster.do(f"{version}-1", "write", "key", value)
    cluster.wait_all_report("StateChange", f"key {value}")


@pytest.mark.long
@of_each_version
def test_all_members_see_a_graceful_leave_and_a_rejoin(cluster, version):
    gone = cluster.leave(f"{version}-2")
    cluster.wait_all_report("MemberLeft", gone)
    again = cluster.start(f"{version}-2")
    cluster.wait_all_report("MemberJoined", again, but=f"{version}-2")


@pytest.mark.long
@of_each_version
def test_all_members_see_a_killed_member_fail_and_rejoin(cluster, version):
    dead = cluster.kill(f"{version}-2")
    cluster.wait_all_report("MemberFailed", dead)
    again = cluster.start(f"{version}-2")
    cluster.wait_all_report("MemberJoined", again, but=f"{version}-2")
    cluster.all_count_each_other()


@pytest.mark.long
@of_each_version
def test_all_members_list_a_member_that_restarts_immediately(cluster, version):
    """Some members may declare it failed before it is back; others list it throughout."""
    cluster.kill(f"{version}-3")
    cluster.start(f"{version}-3")
    cluster.all_count_each_other()


@pytest.mark.long
def test_a_version_without_rpc_refuses_calls_with_a_reason(tmp_path_factory):
    versions = {"between": unpack(BETWEEN, tmp_path_factory.mktemp("between")), "new": ROOT}
    with closing(MixedCluster(versions, size=1)) as cluster:
        cluster.complete()
        cluster.do("new-1", "ask", "between-1")
        text = "between-1 refused the RPC connection: between-1 has no service 3"
        cluster.wait_all_report("QuestionRefusedError", text, but="between-1")
        cluster.all_count_each_other()


@pytest.mark.long
def test_state_converges_after_a_rolling_update(tmp_path_factory):
    """Each version writes, changes and deletes keys, including keys that another version wrote."""
    versions = {"new": ROOT}
    for name, version in (("old", OLDEST), ("between", BETWEEN)):
        versions[name] = unpack(version, tmp_path_factory.mktemp(name))
    with closing(MixedCluster(versions, size=1)) as cluster:
        cluster.complete()
        state = {}

        def write(name, key, value):
            cluster.do(name, "write", key, value)
            state[key] = f"{name}/{key}={value}"

        def wait_for_convergence(*own):
            expected = ",".join(sorted([*state.values(), *own]))
            for name in cluster.names:
                cluster.do(name, "hold", expected)
            cluster.wait_all_report("Holds", expected)

        for name in cluster.names:
            for key in ("kept", "changed", "deleted"):
                write(name, f"{key}-{name}", "1")
            cluster.do(name, "write-own", "load", "1")
        wait_for_convergence(*(f"{name}/load=1" for name in cluster.names))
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
        wait_for_convergence("old-1/load=4", "between-1/load=4")


@pytest.mark.long
@pytest.mark.parametrize("version", oldest_and_newest(VERSIONS))
def test_a_write_that_gossip_loses_is_repaired_between_versions(version, tmp_path, monkeypatch):
    """Gossip never carries the key ``unheard``; see ``reporting_member.py``."""
    monkeypatch.setenv("MEMBER_SETTINGS", '{"push_pull_interval": 2.0}')
    versions = {"old": unpack(version, tmp_path), "new": ROOT}
    with closing(MixedCluster(versions, size=1)) as cluster:
        cluster.complete()
        # The later writes happen after the push/pull of the join.
        for number, writer in enumerate(["old-1", "new-1"] * 2):
            cluster.do(writer, "write", "unheard", str(number))
            cluster.wait_all_report("StateChange", f"unheard {number}")


@pytest.mark.long
@pytest.mark.parametrize("version", oldest_and_newest(["0.1", "0.2", "0.3", "0.4"]))
def test_each_release_tolerates_features_and_cannot_hide_them(version, tmp_path, monkeypatch):
    """The new members join through old members only, which drop the features."""
    monkeypatch.setenv("MEMBER_CAPABILITY", str(1 << 300))
    monkeypatch.setenv("MEMBER_SETTINGS", '{"push_pull_interval": 1.0}')
    with closing(MixedCluster({"old": unpack(version, tmp_path), "new": ROOT}, size=2)) as cluster:
        cluster.complete()
        cluster.leave("new-2")
        cluster.complete()
        for writer in ("old", "new"):
            cluster.do(f"{writer}-1", "write", writer, "value")
            cluster.wait_all_report("StateChange", f"{writer} value")
        for name in ("new-1", "new-2"):
            cluster.do(name, "features")
            cluster.wait_report(name, "Features", "known")
