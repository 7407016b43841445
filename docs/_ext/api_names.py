"""The rule by which a code span on a Markdown page names the API. Does not import Sphinx."""

from __future__ import annotations

import builtins
import re
from collections.abc import Iterable

from bounds import ROOT

_FUNCTION = re.compile(r"\w+\(\)")
_CLASS_OR_MEMBER = re.compile(r"[A-Z]+[a-z][A-Za-z]*(\.\w+)?(\(\))?")
_ALERTS = re.findall(r"alert: (\w+)", (ROOT / "docs/deploy/alerts.yaml").read_text("utf-8"))


def has_api_form(span: str) -> bool:
    """Return whether a span is written like ``ask()``, ``Cluster`` or ``Cluster.is_ready``.

    Python's built-in classes and the alerts are written like that too, and do not count.
    """
    if hasattr(builtins, span) or span in _ALERTS:
        return False
    return bool(_FUNCTION.fullmatch(span) or _CLASS_OR_MEMBER.fullmatch(span))


def find_objects(span: str, documented: Iterable[str]) -> list[str]:
    """Return the full names that a span can mean. A method of ``Cluster`` excludes all others."""
    name = span.removesuffix("()")
    found = [full_name for full_name in documented if full_name.endswith(f".{name}")]
    of_cluster = f"trio_gossip.Cluster.{name}"
    return [of_cluster] if of_cluster in found else found
