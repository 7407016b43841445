"""The kernel's files about control groups, imitated in a folder."""

from types import SimpleNamespace

from trio_gossip import Config, open_cluster
from trio_gossip._runtime import driver
from trio_gossip._runtime.wall_clock import WallClock
from trio_gossip._util import cgroups
from trio_gossip_transports import MemoryNetwork

MIB = 1 << 20


class SeeminglyRealClock(WallClock):
    def __init__(self):
        super().__init__()
        self.is_real = True


class Machine:
    """A Linux host on which this process is in the group ``own``, and sees the branch ``top``."""

    def __init__(self, folder, monkeypatch, *, version=2, own="/", top="/"):
        self.mount = folder / "control groups"
        self.reads = 0
        self._version = version
        self._monkeypatch = monkeypatch
        self._read_lines = cgroups._read_lines

        groups = f"5:cpu:/other\n4:memory:{own}\n0::/\n" if version == 1 else f"0::{own}\n"
        (folder / "cgroup").write_text(groups)
        kind = "cgroup cgroup rw,memory" if version == 1 else "cgroup2 cgroup2 rw"
        point = str(self.mount).replace("\\", r"\134").replace(" ", r"\040")
        mounts = f"1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:3 {top} {point} rw shared:4 - {kind}\n"
        (folder / "mountinfo").write_text(mounts, "utf-8")
        monkeypatch.setattr(cgroups, "_PROCESS", folder)
        monkeypatch.setattr(cgroups, "sys", SimpleNamespace(platform="linux"))
        monkeypatch.setattr(cgroups, "_read_lines", self._count_read)

    def _count_read(self, file):
        self.reads += 1
        return self._read_lines(file)

    def set_group(self, path="", *, used, limit, tmpfs=0, cache=0):
        """Write the figures of a group, given in MiB."""
        folder = self.mount / path
        folder.mkdir(parents=True, exist_ok=True)
        if self._version == 1:
            rows = {"total_rss": used, "total_shmem": tmpfs, "total_cache": cache + tmpfs}
            rows["hierarchical_memory_limit"] = limit or (2**63 - 1) // MIB
        else:
            rows = {"anon": used, "shmem": tmpfs, "file": cache + tmpfs}
            (folder / "memory.max").write_text(f"{limit * MIB}\n" if limit else "max\n")
        lines = [f"{name} {size * MIB}\n" for name, size in rows.items()]
        (folder / "memory.stat").write_text("".join(lines))

    def open_cluster(self):
        """Open a member that watches these groups although its time is virtual."""
        self._monkeypatch.setattr(driver, "WallClock", SeeminglyRealClock)
        config = Config.lan(name="a", seed=1, leave_linger=0)
        return open_cluster(config, MemoryNetwork().transport("10.0.0.1"))
