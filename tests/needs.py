"""Skip a test whose programs are missing, or fail it in the checks of a release."""

import os

import pytest

from tests.system_programs import BY_NAME, REQUIRE_VARIABLE, missing


def need(*names):
    """End the test unless these programs are installed. The mark ``needs`` calls this too."""
    absent = missing(BY_NAME[name] for name in names)
    if not absent:
        return
    reason = "needs " + " and ".join(program.name for program in absent)
    if os.environ.get(REQUIRE_VARIABLE):
        pytest.fail(f"{REQUIRE_VARIABLE} is set, and the test {reason}")
    pytest.skip(reason)
