"""The jobs code of the working tree and of the previous release, side by side in one process."""

import importlib
import sys
from functools import cache

from tests.compatibility.versions import unpack

MODULES = (
    *("_model.addresses", "_model.errors", "_model.members", "_model.tags"),
    *(f"services._jobs.{name}" for name in ("board", "job", "schedule", "service", "duty")),
    *(f"services._jobs.{name}" for name in ("periodic", "record", "once", "singleton")),
    "services._jobs.record_codec",
)


class Build:
    """The names that the modules of one version define, as attributes."""

    def __init__(self, folder=None):
        ours = _unload() if folder else {}
        sys.path[:0] = [str(folder)] if folder else []
        try:
            for name in MODULES:
                module = vars(importlib.import_module(f"trio_gossip.{name}"))
                vars(self).update({k: v for k, v in module.items() if not k.startswith("__")})
        finally:
            if folder:
                del sys.path[0]
                _unload()
                sys.modules.update(ours)
        self._member = cache(self._make_member)

    @classmethod
    def previous(cls, folder):
        return cls(unpack(folder, ("trio_gossip",)))

    def member(self, process, *, is_suspect):
        return self._member(process.name, process.life, process.tags, is_suspect)

    def _make_member(self, name, life, tags, is_suspect):
        state = self.MemberState.SUSPECT if is_suspect else self.MemberState.ALIVE
        meta, versions = self.pack_tags(dict(tags)), bytes((1, 0x81, 1, 0, 0, 0))
        return self.Member(name, self.Address(name, 1), state, 1, meta, versions, life=life)


def _unload():
    names = [name for name in sys.modules if name.partition(".")[0] == "trio_gossip"]
    return {name: sys.modules.pop(name) for name in names}
