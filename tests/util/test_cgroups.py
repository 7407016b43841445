"""Finding and reading the memory limits of this process."""

import pytest

from tests.control_groups import MIB, Machine
from trio_gossip._util import cgroups
from trio_gossip._util.cgroups import find_memory_limits


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    ("own", "top", "limited"),
    [
        pytest.param("/pod/app", "/", "pod/app", id="own group"),
        pytest.param("/pod/app", "/", "pod", id="parent"),
        pytest.param("/", "/", "", id="namespace"),
        pytest.param("/pod/app", "/pod", "app", id="mounted branch"),
        pytest.param(r"/a\x2db", r"/a\134x2db", "", id="escaped name"),
    ],
)
def test_a_group_counts_tmpfs_but_no_cache(tmp_path, monkeypatch, version, own, top, limited):
    machine = Machine(tmp_path, monkeypatch, version=version, own=own, top=top)
    machine.set_group(used=1, limit=None)
    machine.set_group("other", used=1, limit=10)
    machine.set_group(limited, used=30, tmpfs=20, cache=40, limit=100)
    (group,) = find_memory_limits()
    assert group.read() == (50 * MIB, 100 * MIB)


@pytest.mark.parametrize(("own", "top"), [("/../app", "/"), ("/app", "/pod"), ("/", "/..")])
def test_the_limit_of_a_foreign_group_is_ignored(tmp_path, monkeypatch, own, top):
    Machine(tmp_path, monkeypatch, own=own, top=top).set_group(used=1, limit=100)
    assert find_memory_limits() == {}


@pytest.mark.parametrize("name", ["cgroup", "mountinfo", "memory.max", "memory.stat"])
def test_a_strange_or_missing_file_does_not_fail_the_start(tmp_path, monkeypatch, name):
    Machine(tmp_path, monkeypatch).set_group(used=1, limit=100)
    (file,) = tmp_path.rglob(name)
    file.write_bytes(b"\xff")
    assert find_memory_limits() == {}
    file.unlink()
    assert find_memory_limits() == {}


def test_nothing_is_read_off_linux(tmp_path, monkeypatch):
    machine = Machine(tmp_path, monkeypatch)
    monkeypatch.setattr(cgroups.sys, "platform", "darwin")
    assert find_memory_limits() == {}
    assert machine.reads == 0


def test_a_mount_of_a_foreign_branch_does_not_hide_the_limit(tmp_path, monkeypatch):
    Machine(tmp_path, monkeypatch).set_group(used=1, limit=100)
    with (tmp_path / "mountinfo").open("a") as mounts:
        mounts.write("3 1 0:3 /other /mnt rw - cgroup2 cgroup2 rw\n")
    assert list(find_memory_limits().values()) == [100 * MIB]


@pytest.mark.parametrize("kind", ["cgroup cgroup rw,cpu", "fuse other rw,memory"])
def test_the_files_of_another_kind_of_mount_are_no_limit(tmp_path, monkeypatch, kind):
    Machine(tmp_path, monkeypatch, version=1).set_group(used=1, limit=100)
    mounts = tmp_path / "mountinfo"
    mounts.write_text(mounts.read_text("utf-8").replace("cgroup cgroup rw,memory", kind), "utf-8")
    assert find_memory_limits() == {}


@pytest.mark.parametrize(
    ("maximum", "high", "expected"),
    [
        (None, 60 * MIB, [60 * MIB]),
        (100, 60 * MIB, [60 * MIB]),
        (50, 60 * MIB, [50 * MIB]),
        (100, "max", [100 * MIB]),
        (100, None, [100 * MIB]),
        (None, "max", []),
    ],
)
def test_the_lower_of_max_and_high_is_the_limit(tmp_path, monkeypatch, maximum, high, expected):
    machine = Machine(tmp_path, monkeypatch)
    machine.set_group(used=1, limit=maximum)
    if high is not None:
        (machine.mount / "memory.high").write_text(f"{high}\n")
    assert list(find_memory_limits().values()) == expected
