"""Temporary folders for Unix sockets.

The path of a socket is limited to 104 bytes on macOS and 108 on Linux. pytest's ``tmp_path`` can
exceed that, because it contains ``TMPDIR``, the user's name and the test's name.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

SHORT_TMPDIR = None if sys.platform == "win32" else "/tmp"
"""The parent of these folders. Windows has no ``/tmp``, and members use no Unix sockets there."""


@contextmanager
def short_folder() -> Iterator[Path]:
    """Create a private folder with a short path, and remove it after the block."""
    with TemporaryDirectory(dir=SHORT_TMPDIR) as name:
        yield Path(name)
