"""The text of a snapshot file: a line of ``HOST:PORT NAME`` for each member, and comments."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.members import name_error
from trio_gossip._model.seeds import parse_seed
from trio_gossip._util.text import BadInputError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from trio_gossip._model.addresses import Address

HEAD: Final = "# trio-gossip snapshot 1: an address and a name in each line"

_MISSING: Final = re.compile(r"\s# missing for ([0-9]{1,9}) min$")
"""Pattern of the comment that preserves a member's missing time across restarts."""


class SnapshotEntry(NamedTuple):
    """A member, and the time spent searching for it, of which the file has whole minutes."""

    name: str
    address: Address
    missing_seconds: float


def parse_entries(text: str, path: str) -> Iterator[SnapshotEntry]:
    """Yield the members in the ``text`` of ``path``, or raise BadInputError for a bad line."""
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        entry = _parse_entry(line)
        if entry is None:
            raise BadInputError(
                f"{path}:{number}: expected HOST:PORT NAME; fix the line or delete the snapshot"
            )
        yield entry


def format_entry(entry: SnapshotEntry) -> str:
    """Return the line for a member, with its line break."""
    minutes = int(entry.missing_seconds // 60)
    comment = f"  # missing for {minutes} min" if minutes else ""
    return f"{entry.address} {_format_name(entry.name)}{comment}\n"


def _parse_entry(line: str) -> SnapshotEntry | None:
    """Return the member in a line, or None if the line is malformed."""
    words = line.split(maxsplit=1)
    if len(words) < 2:
        return None
    address_text, rest = words
    if ":" not in address_text:
        return None  # a seed may omit its port, but a member's address may not
    try:
        address = parse_seed(address_text).address
    except LocalProtocolError:
        return None
    name = _parse_name(rest)
    if name_error(name):
        return None

    comment = _MISSING.search(line.rstrip())
    minutes = int(comment[1]) if comment else 0
    return SnapshotEntry(name, address, 60.0 * minutes)


def _parse_name(text: str) -> str:
    """Return the name at the start of ``text`` without any trailing comment, or an empty string."""
    if not text.startswith('"'):
        # A comment begins at a "#" that starts a word.
        before_comment, *_ = re.split(r"(?:^|\s)#", text)
        return before_comment.strip()
    try:
        name, _ = json.JSONDecoder().raw_decode(text)
    except ValueError:
        return ""
    return str(name)


def _format_name(name: str) -> str:
    """Return a name as it is written to the file, quoted if it would otherwise be misread."""
    return name if _parse_name(name) == name else json.dumps(name, ensure_ascii=False)
