"""Prometheus's text format, for one member or for all processes that share an HTTP address."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from trio_gossip._api.cluster import Cluster
    from trio_gossip.web._workers import Identity

# A line break in a label is escaped, so no label can look like the start of a family.
_FAMILY: Final = re.compile(rb"^(# HELP (\S+) .*\n# TYPE .*\n)((?:[^#\n].*\n)*)", re.MULTILINE)
"""One family of metrics: its two lines of header, its name, and the lines of its series."""
_ESCAPES: Final = str.maketrans({"\\": r"\\", "\n": r"\n", '"': r"\""})


def _load_renderer() -> tuple[str | None, Callable[[Cluster], bytes]]:
    """Return the media type, and a function that renders a member's metrics.

    If the optional package is missing, the type is None and the function renders nothing.
    """
    try:
        from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, generate_latest

        from trio_gossip.metrics import ClusterCollector
    except ModuleNotFoundError:
        return None, lambda _: b""

    def render(cluster: Cluster) -> bytes:
        registry = CollectorRegistry()
        registry.register(ClusterCollector(cluster))
        return generate_latest(registry)

    return CONTENT_TYPE_LATEST, render


content_type, render = _load_renderer()


def merge(found: Mapping[Identity, bytes]) -> bytes:
    """Join the metrics of several members, with a gauge that says which members have any.

    The format requires that all series of a family follow its one header.
    """
    name = "trio_gossip_worker_up"
    up = [f"# HELP {name} 1 if the process has supplied its metrics.\n# TYPE {name} gauge\n"]
    families: dict[bytes, list[bytes]] = {}
    for identity, metrics in found.items():
        cluster, member = (label.translate(_ESCAPES) for label in identity)
        value = 1 if metrics else 0
        up.append(f'{name}{{cluster="{cluster}",member="{member}"}} {value}\n')
        for header, family, series in _FAMILY.findall(metrics):
            families.setdefault(family, [header]).append(series)
    merged = b"".join(part for parts in families.values() for part in parts)
    return merged + "".join(up).encode()
