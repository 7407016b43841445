"""Aliases for the module paths of released versions, which programs and pickles still contain.

A finder at the end of ``sys.meta_path`` makes each old path an alias of the current module. Python
consults it only after the usual search has failed, and nothing is imported before it is used.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from types import ModuleType

MOVED: Final[dict[str, str | None]] = {
    "trio_gossip.addresses": "trio_gossip._model.addresses",
    "trio_gossip.answering": "trio_gossip._runtime.rpc.server",
    "trio_gossip.cluster": "trio_gossip._api.cluster_alias",
    "trio_gossip.cluster_keys": "trio_gossip._api.keys",
    "trio_gossip.cluster_state": "trio_gossip._api.state",
    "trio_gossip.cluster_statistics": "trio_gossip._api.statistics",
    "trio_gossip.codec.base": "trio_gossip.codec._base",
    "trio_gossip.codec.memberlist": "trio_gossip.codec._memberlist",
    "trio_gossip.codec.traits": "trio_gossip.codec._traits",
    "trio_gossip.codec.wire": "trio_gossip.codec._native.codec",
    "trio_gossip.config": "trio_gossip._model.config.settings",
    "trio_gossip.config_changes": "trio_gossip._model.config.changes",
    "trio_gossip.detector_config": "trio_gossip._model.config.detector",
    "trio_gossip.durations": "trio_gossip._util.histogram",
    "trio_gossip.engine.core": "trio_gossip.engine._core",
    "trio_gossip.engine.membership.table": "trio_gossip.engine.membership._table",
    "trio_gossip.engine.turn": None,
    "trio_gossip.engine.turn.statistics": "trio_gossip.engine._turn.statistics",
    "trio_gossip.errors": "trio_gossip._model.errors",
    "trio_gossip.events": "trio_gossip._model.events",
    "trio_gossip.failures": "trio_gossip._model.failures",
    "trio_gossip.history": "trio_gossip._runtime.history",
    "trio_gossip.loop_lag": "trio_gossip._runtime.loop_lag",
    "trio_gossip.members": "trio_gossip._model.members",
    "trio_gossip.outside": None,
    "trio_gossip.outside.cluster": "trio_gossip._api.blocking.proxies",
    "trio_gossip.replies": "trio_gossip._runtime.rpc.replies",
    "trio_gossip.services.key_report": "trio_gossip.services._keys.report",
    "trio_gossip.services.key_store": "trio_gossip._model.keystore",
    "trio_gossip.services.keys": None,
    "trio_gossip.services.keys.report": "trio_gossip.services._keys.report",
    "trio_gossip.services.keys.store": "trio_gossip._model.keystore",
    "trio_gossip.services.state": None,
    "trio_gossip.services.state.records": "trio_gossip.services._state.records",
    "trio_gossip.state_changes": "trio_gossip._runtime.state.watch",
    "trio_gossip.subscription": "trio_gossip._runtime.subscription",
    "trio_gossip.tags": "trio_gossip._model.tags",
    "trio_gossip.web.serving": "trio_gossip.web._serve",
    "trio_gossip_transports.encrypted": "trio_gossip_transports._encrypted.transport",
    "trio_gossip_transports.fabric": "trio_gossip_transports._memory.fabric",
    "trio_gossip_transports.keyring": "trio_gossip_transports._keyring.keyring",
    "trio_gossip_transports.keys": "trio_gossip_transports._keyring.key",
    "trio_gossip_transports.member": "trio_gossip._bootstrap.member",
    "trio_gossip_transports.memory": "trio_gossip_transports._memory.transport",
    "trio_gossip_transports.network": "trio_gossip_transports._memory.network",
    "trio_gossip_transports.sockets": "trio_gossip_transports._sockets.transport",
    "trio_gossip_transports.tls": "trio_gossip_transports._tls.transport",
    "trio_gossip_transports.tls_contexts": "trio_gossip_transports._tls.contexts",
    "trio_gossip_transports.tls_faults": "trio_gossip_transports._tls.errors",
    "trio_gossip_transports.tls_packets": "trio_gossip_transports._tls.packets.pool",
    "trio_gossip_transports.tls_stream": "trio_gossip_transports._tls.stream",
}
"""The current module for each old path. None marks a package that only holds other old paths."""


class _AliasImporter:
    """The finder and loader for the paths in :data:`MOVED`."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in MOVED:
            return None
        # Deriving from importlib.abc.Loader would double the import time of the package.
        return ModuleSpec(name, self, is_package=MOVED[name] is None)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        if (target := MOVED[module.__name__]) is not None:
            # An import returns whatever is in sys.modules when the loader has finished.
            sys.modules[module.__name__] = import_module(target)


def install() -> None:
    """Make the old paths importable."""
    sys.meta_path.append(_AliasImporter())
