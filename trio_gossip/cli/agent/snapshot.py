"""The members that an agent knows, in a file: after a restart it finds them without any seed."""

from __future__ import annotations

import json
import logging
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import MessageReceived
from trio_gossip._model.members import Member, MemberState, name_fault
from trio_gossip._runtime.join import parse_seed
from trio_gossip._util.atomic_file import write_atomically
from trio_gossip.cli.agent.config_file import read_text
from trio_gossip.cli.terminal import BadInputError, describe_os_error

if TYPE_CHECKING:
    from trio_gossip._api.cluster import Cluster
    from trio_gossip._model.addresses import Address

HEAD: Final = "# trio-gossip snapshot 1: an address and a name in each line"

MEMBERS_MAX: Final = 1024
"""Members in a snapshot. Of more, those that are here are written first, and then those that went
last; of a longer file the first ones are read."""

FILE_BYTES_MAX: Final = 1024 * 1024
"""Longest snapshot; a longer file is refused."""

ASKED_AT_ONCE: Final = 32
"""Members of a snapshot that are asked at once whether they are there; further ones wait."""

WRITE_SECONDS: Final = 1.0
"""Seconds between two looks at whether the file has to be written."""

PAUSE_MAX: Final = 30.0
"""Longest time between two searches, while the agent is alone."""

logger = logging.getLogger(__name__)


def _read_name(text: str) -> str:
    """The name at the beginning of a text, without a comment behind it; empty if there is none."""
    if not text.startswith('"'):
        return re.split(r"(?:^|\s)#", text)[0].strip()
    try:
        return str(json.JSONDecoder().raw_decode(text)[0])
    except ValueError:
        return ""


def _written(name: str) -> str:
    """In quotation marks if it would be read as another one."""
    return name if _read_name(name) == name else json.dumps(name, ensure_ascii=False)


class Snapshot:
    """Reads the file, looks for the members in it, and keeps it up to date.

    Args:
        path: of the file; it need not be there yet.

    Raises:
        BadInputError: it cannot be written, or it is something else than a snapshot.
    """

    def __init__(self, path: str) -> None:
        self._given = path
        try:
            self._path = Path(path).resolve()
            is_there = self._path.exists()
        except (OSError, ValueError, RuntimeError) as error:
            raise BadInputError(f"--snapshot {path}: {describe_os_error(error)}") from error
        if is_there and not self._path.is_file():
            raise BadInputError(f"--snapshot {path}: it is no plain file")
        if not (self._path.parent.is_dir() and os.access(self._path.parent, os.W_OK | os.X_OK)):
            raise BadInputError(f"--snapshot {path}: {self._path.parent} is no writable folder")
        self._known = self._parse(read_text("--snapshot", path, FILE_BYTES_MAX)) if is_there else {}
        self._written = self._known
        self._has_failed = False

    def _parse(self, text: str) -> dict[str, Address]:
        known: dict[str, Address] = {}
        for number, line in enumerate(text.splitlines(), 1):
            words = line.split(maxsplit=1)
            if not words or words[0].startswith("#"):
                continue
            name, address = _read_name(words[-1]), None
            with suppress(LocalProtocolError):
                address = parse_seed(words[0])
            if address is None or ":" not in words[0] or len(words) < 2 or name_fault(name):
                raise BadInputError(
                    f"{self._given}:{number}: a line of a snapshot is HOST:PORT NAME; mend it,"
                    " or remove the file"
                )
            if len(known) < MEMBERS_MAX:
                known[name] = address
        return known

    # -- finding them again -------------------------------------------------------------

    async def find(self, cluster: Cluster) -> None:
        """Join those that answer; again and again while this member is alone."""
        pause = WRITE_SECONDS
        while self._known:
            waiting = list(self._known.items())
            while waiting := [each for each in waiting if cluster.member(each[0]) is None]:
                async with trio.open_nursery() as nursery:
                    joining = trio.Lock()
                    for name, address in waiting[:ASKED_AT_ONCE]:
                        nursery.start_soon(self._try, cluster, name, address, joining)
                del waiting[:ASKED_AT_ONCE]
            if len(cluster.members()) > 1:
                return
            if pause == WRITE_SECONDS:
                logger.warning("no member of the snapshot answers; they are tried again and again")
            await trio.sleep(pause)
            pause = min(2 * pause, PAUSE_MAX)

    async def _try(self, cluster: Cluster, name: str, address: Address, joining: trio.Lock) -> None:
        """Only under its name: by now a member of another cluster may have the address."""
        driver = cluster._driver  # pyright: ignore[reportPrivateUsage]
        member = Member(name, address, MemberState.ALIVE, 0)
        if not await driver.command(driver.engine.look_for, member):
            return
        async with joining:  # the first one mostly tells of all others
            if cluster.member(name) is None:
                result = await cluster._joiner.visit(address)  # pyright: ignore[reportPrivateUsage]
                if result.error is not None:
                    logger.warning("%s of the snapshot cannot be joined: %s", name, result.error)
                else:
                    logger.info("joined through %s at %s, of the snapshot", name, address)

    # -- keeping it ---------------------------------------------------------------------

    async def keep(self, cluster: Cluster) -> None:
        """Write the file soon after members have come or gone, until the cluster stops."""
        changed = trio.Event()

        async def write() -> None:
            nonlocal changed
            while True:
                if not self._has_failed:
                    await changed.wait()
                changed = trio.Event()
                await self.write(cluster)
                await trio.sleep(WRITE_SECONDS)

        async with trio.open_nursery() as nursery:
            with cluster.events() as events:
                nursery.start_soon(write)
                changed.set()
                async for event in events:
                    if not isinstance(event, MessageReceived):
                        changed.set()
            nursery.cancel_scope.cancel()

    async def write(self, cluster: Cluster) -> None:
        """Write what is known now, if that is new. Nobody is lost while this member is alone."""
        gone = sorted(cluster.gone(), key=lambda each: -each.since)
        members = [*cluster.members(), *(each.member for each in gone)]
        others = [each for each in members if each.name != cluster.local.name]
        known = {each.name: each.address for each in others[:MEMBERS_MAX]}
        if not any(each.is_active for each in others):
            known = dict([*(known | self._written | known).items()][:MEMBERS_MAX])
        if known == self._written:
            self._has_failed = False
            return
        text = "".join(f"{address} {_written(name)}\n" for name, address in known.items())
        try:
            # In a thread: a disk that hangs must not hold up a probe.
            await trio.to_thread.run_sync(
                write_atomically, self._path, f"{HEAD}\n{text}", abandon_on_cancel=True
            )
        except (OSError, RuntimeError) as error:
            if not self._has_failed:
                reason = describe_os_error(error)
                logger.warning("%s cannot be written (%s); it is tried again", self._given, reason)
            self._has_failed = True
        else:
            self._written, self._has_failed = known, False
