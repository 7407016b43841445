"""The memory limits of this process, and their use, from Linux's control groups.

The kernel's ``admin-guide/cgroup-v2`` and ``admin-guide/cgroup-v1/memory`` describe the files. They
are on no disk, so they are read without a thread.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final, Literal, NamedTuple

_PROCESS: Final = Path("/proc/self")

_UNLIMITED: Final = 1 << 62
"""Version 1 has no word for a missing limit, and reports nearly 2**63 bytes instead."""

# The rows of memory.stat that the kernel cannot drop to make room. They include the groups below.
# "shmem" is tmpfs and shared memory, which count as page cache but have no file to go back to.
_USED_ROWS: Final = {
    1: ("total_rss", "total_shmem"),
    2: ("anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"),
}


class MemoryUse(NamedTuple):
    """The bytes that a group's processes use, apart from the page cache, and the most they may."""

    used: int
    limit: int


class ControlGroup(NamedTuple):
    """A group of the memory controller."""

    folder: Path
    version: Literal[1, 2]

    def read(self) -> MemoryUse | None:
        """Return the group's figures, or None if it has no limit.

        Raises:
            OSError: A file cannot be read.
            ValueError: A file has an unknown format.
        """
        rows = dict(line.split() for line in _read_lines(self.folder / "memory.stat"))
        if self.version == 1:
            # Unlike memory.limit_in_bytes, this covers the parents that a container cannot see.
            limit = int(rows.get("hierarchical_memory_limit", ""))
        else:
            limit = _read_limit(self.folder / "memory.max")
            # Above this one the kernel slows the processes down until they nearly stand still.
            with suppress(FileNotFoundError):
                limit = min(limit, _read_limit(self.folder / "memory.high"))
        if limit >= _UNLIMITED:
            return None
        # Older kernels lack some of the rows.
        used = sum(int(rows.get(name, 0)) for name in _USED_ROWS[self.version])
        return MemoryUse(used, limit)


def find_memory_limits() -> dict[ControlGroup, int]:
    """Return the readable limits of this process's group and of its parents, outermost first.

    The lowest limit need not be reached first, because a parent shares its own among more groups.

    A container usually cannot see its parents, such as a pod's group or an ECS task's. Version 2
    then hides their limits, and version 1 what the other containers use. A sandbox such as gVisor
    may give no figures at all.
    """
    groups: list[ControlGroup] = []
    if sys.platform == "linux":
        with suppress(OSError, ValueError):  # a sandbox may hide /proc, or only imitate it
            groups = list(_visible_groups())

    limits: dict[ControlGroup, int] = {}
    for group in groups:
        # In version 2, the root lacks the files, and so does a group without the controller.
        with suppress(OSError, ValueError):
            if use := group.read():
                limits[group] = use.limit
    return limits


def _visible_groups() -> Iterator[ControlGroup]:
    """Yield the groups from the top of each mount down to this process's own."""
    for line in _read_lines(_PROCESS / "cgroup"):
        _, controllers, path = line.split(":", 2)
        if controllers and "memory" not in controllers.split(","):
            continue
        version: Literal[1, 2] = 1 if controllers else 2
        own = PurePosixPath(path)
        for top, mount_point in _mounts(version):
            # A container's mount shows only a branch of the host's tree.
            if not own.is_relative_to(top):
                continue
            below = own.relative_to(top)
            if ".." in below.parts:  # the process is outside of its cgroup namespace
                continue
            for step in (*reversed(below.parents), below):
                yield ControlGroup(Path(mount_point, step), version)


def _mounts(version: Literal[1, 2]) -> Iterator[tuple[str, str]]:
    """Yield the top group and the mount point of each mount that may have the memory controller."""
    for line in _read_lines(_PROCESS / "mountinfo"):
        mount, _, file_system = line.partition(" - ")
        if version == 1:
            _, _, options = file_system.rpartition(" ")
            is_wanted = file_system.startswith("cgroup ") and "memory" in options.split(",")
        else:
            is_wanted = file_system.startswith("cgroup2 ")
        if is_wanted:
            _, _, _, top, mount_point, *_ = mount.split(" ")
            yield _unescape(top), _unescape(mount_point)


def _unescape(path: str) -> str:
    """Restore the spaces and backslashes that mountinfo writes in octal, as in systemd's names."""
    return path.replace(r"\040", " ").replace(r"\134", "\\")


def _read_limit(file: Path) -> int:
    """Return the bytes in a version 2 file of a limit."""
    (text,) = _read_lines(file)
    if text == "max":
        return _UNLIMITED
    return int(text)


def _read_lines(file: Path) -> list[str]:
    return os.fsdecode(file.read_bytes()).splitlines()
