"""Importing this module makes a failed assertion in a helper show its values, as in a test.

By itself, pytest rewrites only tests, plugins and ``conftest.py``.
"""

import sys
from pathlib import Path

import pytest

TESTS = Path(__file__).parent


def register_helpers() -> None:
    """Register only the helpers that have assertions, because rewriting slows a first run."""
    for path in TESTS.rglob("*.py"):
        if path.name.startswith("test_") or b"assert " not in path.read_bytes():
            continue
        parts = path.relative_to(TESTS.parent).with_suffix("").parts
        name = ".".join(parts).removesuffix(".__init__")
        # A plugin such as that of `make mutants` imports its helpers first, and pytest would warn.
        if name not in sys.modules:
            pytest.register_assert_rewrite(name)


register_helpers()
