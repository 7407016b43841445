"""Listing of the project's files, excluding untracked files such as editor backups."""

from __future__ import annotations

import subprocess
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@cache
def _tracked() -> tuple[Path, ...]:
    """Return the files that git tracks, or all files in a source archive, which has no git data."""
    command = ["git", "ls-files", "-z"]
    try:
        listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        names = listed.stdout.split("\0")[:-1]
    except FileNotFoundError:
        names = []
    found = [ROOT / name for name in names]
    if not found:  # the environment that make has created is no part of the project
        found = [path for path in ROOT.rglob("*") if not path.is_relative_to(ROOT / ".venv")]
    return tuple(sorted(path for path in found if path.is_file()))


def project_files(folder: Path = ROOT, ending: str = "") -> list[Path]:
    """Return the project's files below ``folder`` whose names end with ``ending``, in order."""
    depth = len(folder.parts)  # `path.parents` is many times slower
    below = (path for path in _tracked() if path.parts[:-1][:depth] == folder.parts)
    return [path for path in below if path.name.endswith(ending)]
