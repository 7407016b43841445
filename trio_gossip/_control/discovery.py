"""The search by which a command finds the control socket of a member on this host.

A command uses the first of the default directories that has a matching socket.
"""

from __future__ import annotations

import errno
import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from trio_gossip._control import locations
from trio_gossip._control.listening import listens
from trio_gossip._util.text import BadInputError, describe_os_error

SHOWN_MAX: Final = 8
"""Maximum number of members named in an error that asks the user to choose one."""

CUT: Final = "..."
"""Marker for the omitted part of an abbreviated name. Commands accept such names."""


def matches_name(given: str, name: str) -> bool:
    """Return whether ``given`` is ``name`` or an abbreviation of it."""
    if given == name:
        return True
    head, cut, tail = given.partition(CUT)
    return bool(cut) and name.startswith(head) and name.endswith(tail)


def is_socket_of(path: str, name: str) -> bool:
    """Return whether a member called ``name`` would listen at a default location ``path``."""
    stem = re.escape(locations.file_stem(name))
    # Further members with the same stem add a number to it.
    return re.fullmatch(rf"{stem}(-\d+)?", Path(path).stem) is not None


def find(
    given: str | None = None,
    name_at: Callable[[str], str | None] = lambda _: None,
    choose: Callable[[list[str]], str | None] = lambda _: None,
) -> str:
    """Return the socket path of the selected member.

    Args:
        given: A path or a member name; None selects this user's only local member.
        name_at: Asks a socket for its member's full name, since the file name may be truncated.
        choose: Picks one of several sockets if ``given`` is None, or returns None if it cannot.

    Raises:
        BadInputError: No member matches, or more than one does.
    """
    if given is not None and _is_surely_path(given):
        return given

    errors: list[str] = []
    unmatched: list[str] = []  # the sockets of the first directory that has any, for the error
    for sockets in _live_sockets(errors):
        if given is None:
            chosen = sockets[0] if len(sockets) == 1 else choose(sockets)
            if chosen:
                return chosen
            # An abbreviation that omits everything matches every member.
            raise _several_members(_matching_members(CUT, sockets, name_at))
        matches = _matching_members(given, sockets, name_at)
        if len(matches) == 1:
            (path,) = matches
            return path
        if matches:
            raise _several_members(matches)
        if not unmatched:
            unmatched = sockets

    # A name may look like a relative path, so this guess comes after the search.
    if given is not None and _looks_like_path(given):
        return given  # connecting will report what is wrong with the path
    if unmatched:
        shown = [_member_name(path, name_at) for path in unmatched[:SHOWN_MAX]]
        raise BadInputError(
            f"--control {given}: no such member on this host; found {', '.join(shown)}"
        )
    raise _no_socket(errors)


def _is_surely_path(given: str) -> bool:
    """Return whether ``given`` is to be used as a path, without a search for a member's name."""
    if not given or "\0" in given:
        return True  # invalid, which connecting will report
    return given.startswith("/") or _is_socket(given)


def _looks_like_path(given: str) -> bool:
    return "/" in given or os.sep in given or given.endswith(".sock")


def _is_socket(path: str) -> bool:
    with suppress(OSError):  # a member name may be too long for a file name
        return listens(path) if sys.platform == "win32" else Path(path).is_socket()
    return False


def _live_sockets(errors: list[str]) -> Iterator[list[str]]:
    """Yield the live sockets of each directory, and add unusable directories to ``errors``."""
    folders = locations.folders()
    if sys.platform != "win32":
        folders = [*folders, Path(locations.SERVICE)]
    for folder in folders:
        try:
            locations.check_private(folder)
            if folder.is_dir() and not os.access(folder, os.R_OK):  # glob would hide this
                raise PermissionError(errno.EACCES, "permission denied")
            paths = sorted(folder.glob("*.sock"), key=lambda path: path.stem)
            if live := [str(path) for path in paths if listens(path)]:
                yield live
        except FileNotFoundError:
            continue
        except OSError as error:
            errors.append(f"; skipped {folder}: {describe_os_error(error)}")


def _matching_members(
    given: str, sockets: list[str], name_at: Callable[[str], str | None]
) -> dict[str, str]:
    """Return the names of the members that match ``given``, by the paths of their sockets."""
    # Asking for a name takes a connection, so the file names narrow the choice first.
    head, _, _ = given.partition(CUT)
    beginning = locations.file_stem(head)
    candidates = [path for path in sockets if Path(path).stem.startswith(beginning)]
    names = {path: _member_name(path, name_at) for path in candidates[: locations.SAME_NAME_MAX]}
    return {path: name for path, name in names.items() if matches_name(given, name)}


def _member_name(path: str, name_at: Callable[[str], str | None]) -> str:
    """Return the name of the member at a socket, or the file's name if the member does not say."""
    return name_at(path) or Path(path).stem


def _several_members(matches: dict[str, str]) -> BadInputError:
    """Return the error that asks the user to choose. ``matches`` has the names by socket path."""
    paths = list(matches)
    shown = [matches[path] for path in paths[:SHOWN_MAX]]
    # Only a path can tell members with the same name apart.
    are_distinct = len(set(shown)) == len(shown)
    example = shown[0] if are_distinct else paths[0]
    return BadInputError(
        f"{len(matches)} members are running on this host ({', '.join(shown)});"
        f" choose one with --control {example}"
    )


def _no_socket(errors: list[str]) -> BadInputError:
    """Return the error for a user without members, followed by the directories' ``errors``."""
    how = "" if sys.platform == "win32" else " (sudo -u NAME)"
    return BadInputError(
        f"no control socket found for {_user()}; a program has one only with control=True. If a"
        f" member has one, run as its user{how},"
        f" or pass --control {_other_users_socket()}{''.join(errors)}"
    )


def _user() -> str:
    if sys.platform == "win32":
        return os.environ.get("USERNAME", "this user")
    import pwd  # Windows lacks it

    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:  # no passwd entry, as is common in containers
        return f"user {os.geteuid()}"


def _other_users_socket() -> str:
    """Return the socket of another user's member if it is visible (to root), or ``"PATH"``."""
    for folder in locations.folders():
        for path in folder.parent.glob("trio-gossip-*/*.sock"):
            if listens(path):
                return str(path)
    return "PATH"
