"""A catalogue of mutants: bugs that other programs had, and one mistake for each rule.

Importing a theme module registers its mutants. Patch an entry point that all traffic passes
through, such as ``Claims.alive``, ``Context.enqueue_broadcast`` or ``Outbox.notify``, so that the
mutant survives changes to the code behind it.
"""

from importlib import import_module

from tests.mutants.catalogue import CATALOGUE, POINTS, Mutant
from tests.mutants.patching import Patch, PatchError

THEMES = (
    "claims entries announcements trust lifeguard evidence relaying gossip messaging anti_entropy"
    " lost state machinery reporting wire jobs rpc topics presence finding"
)

for _theme in THEMES.split():
    import_module(f"tests.mutants.{_theme}")

__all__ = ["CATALOGUE", "POINTS", "THEMES", "Mutant", "Patch", "PatchError"]
