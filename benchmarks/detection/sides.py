"""The contenders: this library with a given profile, or hashicorp/memberlist in Go."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

import attrs

GO = "go"
"""Name of the Go memberlist contender on the command line and in tables."""

MEMBER = Path(__file__).resolve().parent.parent / "peers" / "member.py"


@attrs.frozen
class Side:
    """A contender: an implementation and its profile.

    Attributes:
        name: Name in the tables.
        program: Start of the command line that runs a member.
        profile: Name of the configuration.
    """

    name: str
    program: tuple[str, ...]
    profile: str

    def command(
        self, name: str, host: str, port: int, seeds: Sequence[str], meta: str
    ) -> list[str]:
        """Return the command that starts one member. Both programs accept the same options."""
        options = ["--name", name, "--host", host, "--port", str(port), "--meta", meta]
        return [*self.program, *options, "--profile", self.profile, "--join", ",".join(seeds)]


def ours(profile: str) -> Side:
    """Return the contender for this library with ``profile``."""
    return Side(profile, (sys.executable, str(MEMBER)), profile)


def memberlist(program: Path) -> Side:
    """Return the contender for Go memberlist with its LAN configuration."""
    return Side(GO, (str(program),), "lan")
