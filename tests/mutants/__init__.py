"""A catalogue of planted bugs: those that other programs had, and one slip for each rule.

Importing the themes enters their bugs into it. Plant at a door that everything passes, such as
``Claims.alive``, ``Context.enqueue_broadcast`` or ``Outbox.notify``, and the bug outlives
changes behind it.
"""

from importlib import import_module

from tests.mutants.catalogue import CATALOGUE, POINTS, Mutant
from tests.mutants.patching import Patch, PatchError

THEMES = (
    "claims entries presence trust lifeguard evidence relaying gossip messaging anti_entropy"
    " lost state machinery reporting wire"
)

for _theme in THEMES.split():
    import_module(f"tests.mutants.{_theme}")

__all__ = ["CATALOGUE", "POINTS", "THEMES", "Mutant", "Patch", "PatchError"]
