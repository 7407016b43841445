"""Telling a mutant's own crash from the effect of its bug.

A mutant that uses a renamed attribute raises instead of planting its bug. That fails any test that
reaches it, and so says nothing about the tests.
"""

from __future__ import annotations

import dis
from pathlib import Path

import trio_gossip

MUTANTS = Path(__file__).parent
TESTS = MUTANTS.parent
LIBRARY = Path(trio_gossip.__file__).parent


def is_own_crash(error: Exception) -> bool:
    """Return whether ``error`` arose in a mutant's code, other than in a ``raise`` statement."""
    is_crash = False
    entry = error.__traceback__
    # The project's innermost frame decides, so an error in attrs, say, belongs to its caller.
    while entry is not None:
        code = entry.tb_frame.f_code
        path = Path(code.co_filename)
        if path.is_relative_to(MUTANTS):
            opcode = code.co_code[entry.tb_lasti]
            is_crash = dis.opname[opcode] != "RAISE_VARARGS"
        elif path.is_relative_to(LIBRARY) or path.is_relative_to(TESTS):
            is_crash = False
        entry = entry.tb_next
    return is_crash
