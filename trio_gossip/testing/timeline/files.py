"""The files of timelines."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from trio_gossip._util.checksum import blake2b

NAME_MAX: Final = 100
"""Maximum characters of a test's name in its file's name. The rest is cut off."""


def path_for(folder: Path, test: str, seed: int, faults: tuple[int, ...] | None) -> Path:
    """Return a run's own file. The hash keeps apart the runs whose readable parts are equal."""
    name = re.sub(r"[^A-Za-z0-9_]+", "-", test.rpartition("::")[2])[:NAME_MAX].strip("-")
    mark = blake2b(ascii((test, faults)).encode(), digest_size=3).hexdigest()
    return folder / f"{name}-seed-{seed}-{mark}.html"


def write_page(path: str | Path, page: str) -> str | None:
    """Write a page, and return the cause if that fails. The test's own failure matters more."""
    try:
        Path(path).write_text(page, encoding="utf-8", errors="backslashreplace")
    except OSError as error:
        return f"not written: {error}"
    return None
