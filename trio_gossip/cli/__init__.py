"""The ``trio-gossip`` command-line tool. Needs the ``cli`` extra.

The library never imports this package. Expensive imports are deferred until :func:`main` runs.
"""

from __future__ import annotations

import signal
import sys
from typing import Final, NoReturn

from trio_gossip.cli.first_process import fork_if_pid_1
from trio_gossip.cli.standard_streams import open_closed_streams

__all__ = ["main"]

_EXTRA_PACKAGES: Final = ("click", "rich")
_EXIT_INTERRUPTED: Final = 130
"""Exit status that shells report for a process killed by SIGINT."""


def main() -> NoReturn:
    """Run the command given on this process's command line, and exit.

    Raises:
        SystemExit: Always. The code is 0 for success, 1 for a failed operation, 2 for bad input,
            3 if ``shared get`` cannot tell whether its key is set, and 130 for Ctrl-C while the
            command is not handling signals itself.
    """
    try:
        fork_if_pid_1()
        open_closed_streams()
        from trio_gossip.cli.commands import commands

        commands.main(prog_name="trio-gossip")
    except ModuleNotFoundError as error:
        missing = (error.name or "").partition(".")[0]
        if missing not in _EXTRA_PACKAGES:
            raise
        needed = " ".join(_EXTRA_PACKAGES)
        line = f"trio-gossip: {missing} is not installed; run: pip install {needed}"
        print(line, file=sys.stderr)
        sys.exit(2)
    except SystemExit:
        # A further Ctrl-C during interpreter shutdown must not change the exit code.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        raise
    except KeyboardInterrupt:
        # The imports alone are slow enough to be interrupted. Ignore a duplicate of the signal.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        print("trio-gossip: interrupted", file=sys.stderr)
        sys.exit(_EXIT_INTERRUPTED)
    raise AssertionError("the command group always exits")
