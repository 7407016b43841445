"""The hook for PyInstaller, which finds it through the entry point ``pyinstaller40``."""

from __future__ import annotations

from pathlib import Path


def get_hook_dirs() -> list[str]:
    """Return the directories in which PyInstaller finds this package's hooks."""
    return [str(Path(__file__).parent)]
