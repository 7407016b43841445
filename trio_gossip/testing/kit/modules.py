"""A copy of an application's module for each simulated process, under the module's own name.

pickle and pydantic find a class through ``sys.modules``. The entry there is therefore a stand-in,
which leads each process to its own copy.
"""

from __future__ import annotations

import sys
from importlib.util import find_spec, module_from_spec
from types import ModuleType
from typing import TYPE_CHECKING, Any

from trio_gossip.testing.kit.tasks import CURRENT_PROCESS

if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec


class _Copies:
    """The copies of one module.

    Attributes:
        replaced: The earlier entry of ``sys.modules``, which code outside of processes still gets.
    """

    def __init__(self, name: str) -> None:
        self.replaced = sys.modules.get(name)
        self.spec: ModuleSpec | None = find_spec(name)
        self.by_process: dict[object, ModuleType] = {}

    def current(self) -> ModuleType:
        """Return the calling process's copy, or else the test's own import, or the newest copy."""
        own = self.by_process.get(CURRENT_PROCESS.get())
        return own or self.replaced or next(reversed(self.by_process.values()))


def _stand_in(name: str, copies: _Copies) -> ModuleType:
    class StandIn(ModuleType):
        def __getattribute__(self, name: str) -> Any:
            return getattr(copies.current(), name)

        def __setattr__(self, name: str, value: object) -> None:
            setattr(copies.current(), name, value)

        def __delattr__(self, name: str) -> None:
            delattr(copies.current(), name)

    return StandIn(name)


class ProcessModules:
    """The modules that a site has loaded. A ``with`` block restores ``sys.modules`` at its end."""

    def __init__(self) -> None:
        self._copies: dict[str, _Copies] = {}

    def __enter__(self) -> None:
        pass

    def __exit__(self, *_: object) -> None:
        for name, copies in self._copies.items():
            sys.modules.pop(name, None)
            if copies.replaced is not None:
                sys.modules[name] = copies.replaced

    def load(self, import_string: str) -> Any:
        """Execute a fresh copy of a module for the calling process, and return the attribute.

        The modules that it imports are shared between processes.
        """
        name, _, attribute = import_string.partition(":")
        if not (name and attribute):
            raise ValueError(f"expected 'module:attribute', not {import_string!r}")
        copies = self._copies.get(name) or _Copies(name)
        if copies.spec is None or copies.spec.loader is None:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        module = module_from_spec(copies.spec)
        copies.by_process[CURRENT_PROCESS.get()] = module
        if name not in self._copies:
            sys.modules[name] = _stand_in(name, copies)
            self._copies[name] = copies
        copies.spec.loader.exec_module(module)
        return getattr(module, attribute)
