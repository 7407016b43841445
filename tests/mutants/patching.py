"""Monkeypatching for mutants: replace attributes of the library, and restore all of them.

Mutants go stale silently when the code changes, because patching a method that is never called
plants no bug. Every mismatch therefore raises: the attribute must be defined on that exact class or
module, and a wrapper must have the same parameters as the original.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from types import ModuleType
from typing import Any

from tests.mutants.crashes import is_own_crash

_ABSENT = object()


class PatchError(LookupError):
    """A mutant is out of date: its target is missing or has a different signature."""


class Patch:
    """The changes made by one mutant.

    Attributes:
        calls: The number of calls to the wrapped functions.
        changed: An (owner, name or key) pair for each replacement.
        on_crash: Called with the error when a replacement crashes in its own code. It runs before
            the library, the simulator or a test can catch that error.
    """

    def __init__(self) -> None:
        self.calls = 0
        self.changed: list[tuple[object, object]] = []
        self.on_crash: Callable[[Exception], None] = lambda error: None
        self._undo: list[Callable[[], None]] = []

    def wrap(self, owner: type | ModuleType, name: str, wrapper: Callable[..., Any]) -> None:
        """Call ``wrapper(original, ...)`` in place of a method, function or property.

        Raises:
            PatchError: The function does not exist, or its parameters differ from the wrapper's.
        """
        raw = self._raw(owner, name)
        original = raw
        if isinstance(raw, property):
            original = raw.fget
        elif isinstance(raw, staticmethod | classmethod):
            original = raw.__func__
        if not inspect.isfunction(original):
            raise PatchError(f"{_of(owner)}.{name} is no function")
        _must_match(f"{_of(owner)}.{name}", original, wrapper)

        @self._watch
        @functools.wraps(original)
        def counted(*args: Any, **kwargs: Any) -> Any:
            self.calls += 1
            return wrapper(original, *args, **kwargs)

        planted: Any = counted
        if isinstance(raw, property):
            planted = property(counted)
        elif isinstance(raw, staticmethod | classmethod):
            planted = type(raw)(counted)
        self._set(owner, name, raw, planted)

    def returns(self, owner: type | ModuleType, name: str, result: object = None) -> None:
        """Make a method, function or property do nothing but return ``result``.

        Raises:
            PatchError: The function does not exist.
        """
        self.wrap(owner, name, lambda original, *args, **kwargs: result)

    def value(self, owner: type | ModuleType, name: str, value: object) -> None:
        """Replace a constant. Patch the module that uses it: ``from x import LIMIT`` copies it.

        Raises:
            PatchError: The constant does not exist.
        """
        self._set(owner, name, self._raw(owner, name), value)

    def item(self, table: dict[Any, Any], key: object, value: object) -> None:
        """Replace an entry of a dispatch table.

        Raises:
            PatchError: The table has no such key.
        """
        if key not in table:
            raise PatchError(f"no {key!r} in the table")
        before = table[key]
        self._undo.append(lambda: table.__setitem__(key, before))
        self.changed.append((table, key))
        table[key] = self._watch(value) if inspect.isfunction(value) else value

    def undo(self) -> None:
        """Revert all changes in reverse order."""
        while self._undo:
            self._undo.pop()()

    def _watch(self, replacement: Callable[..., Any]) -> Callable[..., Any]:
        """Return a function that calls ``replacement``, and reports its crashes."""

        @functools.wraps(replacement)
        def watched(*args: Any, **kwargs: Any) -> Any:
            try:
                return replacement(*args, **kwargs)
            except Exception as error:
                if is_own_crash(error):
                    self.on_crash(error)
                raise

        return watched

    @staticmethod
    def _raw(owner: type | ModuleType, name: str) -> Any:
        """Return the owner's own attribute; an inherited one would be wrongly restored."""
        found = vars(owner).get(name, _ABSENT)
        if found is _ABSENT:
            raise PatchError(f"{_of(owner)} has no {name} of its own")
        return found

    def _set(self, owner: type | ModuleType, name: str, before: object, after: object) -> None:
        self._undo.append(lambda: setattr(owner, name, before))
        self.changed.append((owner, name))
        setattr(owner, name, after)


def _of(owner: type | ModuleType) -> str:
    return owner.__name__ if isinstance(owner, ModuleType) else owner.__qualname__


def _must_match(what: str, original: Callable[..., Any], wrapper: Callable[..., Any]) -> None:
    """Raise PatchError unless ``wrapper`` accepts the original, followed by its parameters.

    A wrapper may end with ``*args, **kwargs`` to ignore the remaining parameters.
    """
    takes = list(inspect.signature(wrapper).parameters.values())[1:]
    given = list(inspect.signature(original).parameters.values())
    open_ended = any(each.kind is each.VAR_KEYWORD for each in takes)
    named = [each.name for each in takes]
    wanted = [each.name for each in given]
    if open_ended:
        named = named[:-2]
        wanted = wanted[: len(named)]
    if named != wanted:
        raise PatchError(f"{what} takes {wanted}, the wrapper {named}")
