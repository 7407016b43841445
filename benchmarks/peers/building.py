"""Build step for the Go member that runs hashicorp/memberlist."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

SOURCE = Path(__file__).resolve().parent / "memberlist"
GOPATH = Path("/usr/share/gocode")
"""Directory of Debian's Go package sources, which are used without Go modules."""

PACKAGE = "src/github.com/hashicorp/memberlist"
BUILD_SECONDS = 300.0


class NoPeerError(Exception):
    """The Go member is unavailable. The message gives the reason in one line."""


def build_memberlist(folder: Path) -> Path:
    """Build the program into ``folder``, which must be outside the repository.

    Raises:
        NoPeerError: Go or the memberlist package is missing, or the build failed.
    """
    go = shutil.which("go")
    if go is None:
        raise NoPeerError("memberlist is skipped: Go is not installed (Debian: golang-go)")
    if not (GOPATH / PACKAGE).is_dir():
        raise NoPeerError(
            "memberlist is skipped: its sources are missing"
            " (Debian: golang-github-hashicorp-memberlist-dev)"
        )
    program = folder / "memberlist-peer"
    environment = os.environ | {
        "GO111MODULE": "off",
        "GOPATH": str(GOPATH),
        "GOFLAGS": "",
    }
    done = subprocess.run(
        [go, "build", "-o", str(program), "."],
        cwd=SOURCE,
        env=environment,
        capture_output=True,
        text=True,
        timeout=BUILD_SECONDS,
        check=False,
    )
    if done.returncode:
        first = (done.stderr.strip() or "no error message").splitlines()[-1]
        raise NoPeerError(f"memberlist is skipped: the build failed: {first}")
    return program
