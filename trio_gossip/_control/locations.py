"""The default locations of control sockets, and how a command finds one.

The agent listens in each of some folders, and looks now and then whether commands still find it
there. A command asks the agent in the first folder that has one. All of them are files: every
container on the network of the host could connect to an abstract socket, as the same user.
"""

from __future__ import annotations

import errno
import logging
import os
import re
import stat
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final

from trio_gossip._control.listening import Listener, listen, listens
from trio_gossip._util.text import BadInputError, describe_os_error, visible

SHARED: Final = ("/dev/shm", "/tmp")  # noqa: S108  # only a folder of the user in them is used
"""Folders in which every user may make one. Linux has the first one also where a container has no
other that can be written to, and cleaners of old files leave it alone."""

SESSIONS: Final = "/run/user"
"""Has a folder for each user who is logged in, which goes with the last session."""

NAME_CHARACTERS: Final = 32
"""So much of an agent's name is in the name of its socket: a path has 108 bytes."""

SAME_NAME_MAX: Final = 100
"""Agents of one user with the same name on one machine. Commands do not find further ones."""

STARTING_SECONDS: Final = 60.0
"""Age of a socket from which it is removed if nobody listens: a newer one may be about to."""

SHOWN_MAX: Final = 8
"""Agents that are named where there are too many to choose from: the first ones."""

CUT: Final = "..."
"""Stands for the part of a name that has no room. Commands take a name with it."""

_UNSAFE: Final = re.compile(r"[^A-Za-z0-9._-]")

logger = logging.getLogger("trio_gossip.control")


def folders() -> list[Path]:
    """List the folders for the sockets of this user's agents, in the order in which commands look.

    Those that the environment names come first: a command and its agent may disagree on them.
    The others are the same for both.
    """
    of_user = f"trio-gossip-{os.geteuid()}"
    always = [Path(each, of_user) for each in SHARED]
    always.append(Path(SESSIONS, str(os.geteuid()), "trio-gossip"))
    named = {"XDG_RUNTIME_DIR": "trio-gossip", "TMPDIR": of_user}
    own = [Path(os.environ[name], each) for name, each in named.items() if os.environ.get(name)]
    return [*(each for each in own if each not in always), *always]


# -- the agent --------------------------------------------------------------------------


class Location:
    """One place where an agent listens, for as long as it runs.

    Args:
        listen: begins to.

    Attributes:
        listener: None while it cannot listen here.
        fault: why it could not the last time.
    """

    def __init__(self, listen: Callable[[], Listener]) -> None:
        self._listen = listen
        self.listener: Listener | None = None
        self.error = ""
        self._is_closed = False

    def ensure_listening(self) -> None:
        """Listen, also anew if the file is gone. Takes as long as the file system does."""
        if self.listener is not None and self.listener.is_found():
            return
        self._close_listener()
        try:
            self.listener = self._listen()
        except BadInputError as error:
            self.error = str(error)
            return
        logger.info("takes commands at %s", visible(self.listener.path))
        if self._is_closed:  # meanwhile, by another thread
            self._close_listener()

    def close(self) -> None:
        """Listen no more."""
        self._is_closed = True
        self._close_listener()

    def _close_listener(self) -> None:
        listener, self.listener = self.listener, None
        if listener is not None:
            listener.close()


@contextmanager
def open_locations(path: str | None, name: str) -> Generator[list[Location]]:
    """Listen for commands to an agent for the length of a block.

    Args:
        path: the only place; None for all where commands look.
        name: of the agent.

    Raises:
        BadInputError: it cannot listen at the path.
    """
    if path is None:
        locations = [Location(partial(_listen_in, folder, name)) for folder in folders()]
    else:
        locations = [Location(partial(listen, path))]
    try:
        for location in locations:
            location.ensure_listening()
        if path is not None and locations[0].listener is None:
            raise BadInputError(locations[0].error)
        yield locations
    finally:
        for location in locations:
            location.close()


def _listen_in(folder: Path, name: str) -> Listener:
    """Listen in a folder that nobody else can write to."""
    try:
        above = folder.parent.stat()
        if above.st_uid != os.geteuid() and not above.st_mode & stat.S_IWOTH:
            # As root, it would be in the way of the user whose folder that is.
            raise PermissionError(errno.EPERM, "it is in a folder of another user")
        folder.mkdir(mode=0o700, exist_ok=True)
        _check_private(folder)
        _remove_stale_sockets(folder)
        stem = _stem(name)
        names = chain([stem], (f"{stem}-{number}" for number in range(2, SAME_NAME_MAX + 1)))
        paths = [str(folder / f"{each}.sock") for each in names]
        return listen(next((path for path in paths if not listens(path)), paths[0]))
    except OSError as error:  # also that the path is beyond the system's 108 bytes
        raise BadInputError(f"{folder}: {describe_os_error(error)}") from error


def _stem(name: str) -> str:
    return _UNSAFE.sub("_", name)[:NAME_CHARACTERS]


def _remove_stale_sockets(folder: Path) -> None:
    """Remove what agents have left that were killed: each may have had a name of its own."""
    for path in folder.glob("*.sock"):
        with suppress(FileNotFoundError):  # another agent was faster
            if path.stat().st_mtime < time.time() - STARTING_SECONDS and not listens(path):
                path.unlink()


# -- the command ------------------------------------------------------------------------


def matches_name(given: str, name: str) -> bool:
    """Return whether a text is this name, or this name with a part left out."""
    head, cut, tail = given.partition(CUT)
    return given == name or (bool(cut) and name.startswith(head) and name.endswith(tail))


def find(given: str | None = None, name_at: Callable[[str], str | None] = lambda _: None) -> str:
    """Return the socket path of the selected agent.

    Args:
        given: a path, or the name of an agent; None for the one that this user runs here.
        name_at: asks an agent for its name, of which that of its socket has only a part.

    Raises:
        BadInputError: there is none, or more than one.
    """
    if given is not None and (given[:1] in ("", "/") or "\0" in given or _is_socket(given)):
        return given
    beginning = _stem((given or "").partition(CUT)[0])
    errors: list[str] = []
    others: list[str] = []
    for sockets in _listening(errors):
        if given is None and len(sockets) == 1:
            return sockets[0]
        alike = [each for each in sockets if Path(each).stem.startswith(beginning)]
        names = {each: name_at(each) or Path(each).stem for each in alike[:SAME_NAME_MAX]}
        found = [each for each, name in names.items() if matches_name(given or CUT, name)]
        if given is not None and len(found) == 1:
            return found[0]
        if found:
            shown = [names[each] for each in found[:SHOWN_MAX]]
            example = shown[0] if len(set(shown)) == len(shown) else found[0]
            raise BadInputError(
                f"{len(found)} agents run here ({', '.join(shown)});"
                f" say which with --control {example}"
            )
        others = others or sockets
    if given is not None and ("/" in given or given.endswith(".sock")):
        return given  # what is wrong with that path is told when it is tried
    if others:
        shown = [name_at(each) or Path(each).stem for each in others[:SHOWN_MAX]]
        raise BadInputError(f"--control {given}: no such agent runs here, only {', '.join(shown)}")
    raise BadInputError(
        f"no agent of {_user()} runs here; ask as the user who runs it (sudo -u NAME),"
        f" or say --control {_other_users_socket()}{''.join(errors)}"
    )


def _is_socket(path: str) -> bool:
    with suppress(OSError):  # a name may be longer than that of a file
        return Path(path).is_socket()
    return False


def _listening(errors: list[str]) -> Iterator[list[str]]:
    """The sockets of each folder in which agents listen; notes the folders that cannot be read."""
    for folder in folders():
        try:
            _check_private(folder)
            sockets = sorted(folder.glob("*.sock"), key=lambda path: path.stem)
            if found := [str(each) for each in sockets if listens(each)]:
                yield found
        except FileNotFoundError:
            continue
        except OSError as error:
            errors.append(f"; not looked for in {folder}: {describe_os_error(error)}")


def _check_private(folder: Path) -> None:
    """Keep away from a folder that somebody else has made in a place for all."""
    status = folder.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid():
        raise PermissionError(errno.EPERM, "it belongs to somebody else")
    if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise PermissionError(errno.EPERM, "others can write there")


def _user() -> str:
    import pwd  # lazily: Windows has none, but other commands

    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:  # in a container
        return f"user {os.geteuid()}"


def _other_users_socket() -> str:
    """The socket of another user's agent, if we are root and may look."""
    sockets = (path for each in folders() for path in each.parent.glob("trio-gossip-*/*.sock"))
    return next((str(path) for path in sockets if listens(path)), "PATH")
