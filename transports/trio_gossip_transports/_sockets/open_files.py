"""The limit of open files, which a large cluster would otherwise exhaust.

A member needs up to eight sockets for each peer: one in each direction for calls, reliable
messages, topics and expiring maps. The usual soft limit is 1,024 files. Go and Node.js raise that
limit at startup. Here it is raised only on demand, because child processes inherit it, and a
program that uses ``select`` depends on it.
"""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from typing import Final

from trio_gossip._util.logs import get_logger
from trio_gossip._util.throttle import LogThrottle

if sys.platform != "win32":
    import resource

_logger = get_logger("trio_gossip_transports.open_files")

WARNING_SHARE: Final = 0.75
"""Share of a limit that cannot be raised at which a warning is logged."""

_throttle: Final = LogThrottle(3600.0)


def keep_files_available(descriptor: int) -> None:
    """Double the soft limit of open files once half of it is in use, or warn if that fails.

    Args:
        descriptor: A socket that was just opened. POSIX assigns the lowest free number, so it is a
            lower bound of the number of open files.
    """
    if sys.platform != "win32":  # Windows has no such limit for sockets
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if soft == resource.RLIM_INFINITY or descriptor < soft // 2:
            return
        wanted = 2 * soft if hard == resource.RLIM_INFINITY else min(2 * soft, hard)
        if wanted > soft:
            with suppress(OSError, ValueError):  # macOS has a ceiling below the hard limit
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
                _logger.info("raised the limit of open files from %d to %d", soft, wanted)
                return
        if descriptor >= WARNING_SHARE * soft and _throttle.admits("files", time.monotonic()):
            _logger.warning(
                "this process has %d of at most %d files open, and a member needs up to eight for"
                " each peer: raise the hard limit (ulimit -Hn, or LimitNOFILE with systemd)",
                descriptor + 1,
                soft,
            )
