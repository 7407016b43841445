"""The manual's recipes and their members, with waits that outlast the pauses of a slow machine.

``tests/project/test_recipes.py`` tests the real waits, in virtual time.
"""

from tests.project.files import ROOT
from tests.project.terminal import PATIENCE

NEVER_CUT_OFF = "TRIO_GOSSIP_SET=isolate_after=64"
"""A variable for the server's command.

By default, a worker whose peers all pause for about a second counts itself as cut off. Its flush
then raises at once, whatever the timeout is.
"""


def patient_recipes():
    """Return the text of ``recipes.py``, with a longer timeout wherever it has one second."""
    text = (ROOT / "docs/examples/recipes.py").read_text()
    seconds = PATIENCE / 3  # gunicorn kills a worker whose request takes 30 seconds
    assert "timeout=1)" in text
    return text.replace("timeout=1)", f"timeout={seconds})")
