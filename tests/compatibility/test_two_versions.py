"""Members of the previous release and of today's code form one cluster.

Three real processes run each version. Every wait fails if a member that was not killed is declared
failed in the meantime; see ``mixed.py``.
"""

from contextlib import closing

import pytest

from tests.compatibility.mixed import MixedCluster
from tests.compatibility.versions import unpack
from tests.project.files import ROOT

pytestmark = pytest.mark.sockets

of_each_version = pytest.mark.parametrize("version", ["old", "new"])


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    versions = {"old": unpack(tmp_path_factory.mktemp("old")), "new": ROOT}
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
def test_state_converges_after_a_rolling_update(tmp_path):
    """Each version writes, changes and deletes keys, including those of the other version."""
    versions = {"old": unpack(tmp_path), "new": ROOT}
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
        for name, other in (("old", "new"), ("new", "old")):
            write(f"{name}-1", f"changed-{other}-1", "2")
            cluster.do(f"{name}-1", "delete", f"deleted-{other}-1")
            del state[f"deleted-{other}-1"]
            cluster.do(f"{name}-1", "delete-own", "load")
        cluster.update("old-1", "new")
        write("old-1", "kept-old-1", "3")
        cluster.do("old-1", "write-own", "load", "4")
        cluster.all_count_each_other()
        wait_for_convergence("old-1/load=4")


@pytest.mark.long
def test_a_write_that_gossip_loses_is_repaired_between_versions(tmp_path, monkeypatch):
    """Gossip never carries the key ``unheard``; see ``reporting_member.py``."""
    monkeypatch.setenv("MEMBER_SETTINGS", '{"push_pull_interval": 2.0}')
    versions = {"old": unpack(tmp_path), "new": ROOT}
    with closing(MixedCluster(versions, size=1)) as cluster:
        cluster.complete()
        # The later writes happen after the push/pull of the join.
        for number, writer in enumerate(["old-1", "new-1"] * 2):
            cluster.do(writer, "write", "unheard", str(number))
            cluster.wait_all_report("StateChange", f"unheard {number}")
