"""The registry of mutants: small, plausible protocol bugs that are patched in at run time.

Mutants check the test suite: a suite that misses a planted bug would also miss a real one. ::

    for mutant in CATALOGUE:
        with mutant.applied():
            run(...)   # some test must fail
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import attrs

from tests.mutants.patching import Patch

POINTS = range(1, 16)
"""The numbers of this library's fixes to memberlist."""

Plant = Callable[[Patch], None]


@attrs.frozen
class Mutant:
    """One planted bug.

    Attributes:
        name: A unique name in kebab-case.
        description: The mistake and its consequence.
        theme: The part of the protocol, which is the name of the module that defines the mutant.
        why: The origin of the bug: a public source, or an ordinary mistake.
        point: The number of the fix to memberlist that the mutant undoes, if any.
        plant: The function that applies the patches.
    """

    name: str
    description: str
    theme: str
    why: str
    point: int | None
    plant: Plant = attrs.field(repr=False)

    @contextmanager
    def applied(self) -> Iterator[Patch]:
        """Apply the mutant for the duration of the context. Contexts may be nested."""
        patch = Patch()
        try:
            self.plant(patch)
            yield patch
        finally:
            patch.undo()


CATALOGUE: list[Mutant] = []
"""All mutants, in the order of their themes."""


def mutant(why: str, *, point: int | None = None) -> Callable[[Plant], Plant]:
    """Return a decorator that registers a function as a mutant.

    The function's name becomes the mutant's name, and its docstring becomes the description.
    """

    def enter(plant: Plant) -> Plant:
        name = plant.__name__.replace("_", "-")
        description = " ".join((plant.__doc__ or "").split())
        theme = plant.__module__.rpartition(".")[2]
        CATALOGUE.append(Mutant(name, description, theme, why, point, plant))
        return plant

    return enter
