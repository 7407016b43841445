"""Mutation testing for checkers: break the engine in the way that each checker should detect."""

from __future__ import annotations

import importlib
from pathlib import Path

from tests.testing.checkers.proofs import (
    BY_NAME,
)


def test_every_checker_has_a_mutation_test():
    files = sorted(Path(__file__).parent.glob("test_checkers_*.py"))
    modules = [importlib.import_module(f"tests.testing.checkers.{file.stem}") for file in files]
    cases = [case for module in modules for case in getattr(module, "CASES", ())]
    proved = {case.values[0] for case in cases}
    proved |= {name for module in modules for name in getattr(module, "PROVED", ())}
    assert proved == set(BY_NAME)
