"""What a frozen program needs of both packages, beyond the targets of their import statements."""

from __future__ import annotations

from PyInstaller.utils.hooks import collect_data_files, collect_submodules, copy_metadata

# These would pull in click, Django or pytest. PyInstaller finds them if the program imports them.
_OPTIONAL = {"__main__", "_pyinstaller", "cli", "contrib", "testing"}

hiddenimports = [
    # The public names and the old module paths are resolved by ``import_module``.
    *collect_submodules("trio_gossip", lambda name: _OPTIONAL.isdisjoint(name.split(".")[1:2])),
    *collect_submodules("trio_gossip_transports"),
    "tzdata",  # for cron jobs on a host without time zones; PyInstaller adds it only on Windows
]
datas = [
    *collect_data_files("trio_gossip"),
    *collect_data_files("trio_gossip_transports"),
    *copy_metadata("trio-gossip"),
]
