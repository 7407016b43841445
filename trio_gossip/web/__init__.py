"""The web address of a member: a page, JSON, metrics and health. Needs the extra ``web``."""

from __future__ import annotations

try:
    from trio_gossip.web._serve import serve_page
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"{error.name} is not installed: the live page needs the extra web of trio-gossip",
        name=error.name,
    ) from None

__all__ = ["serve_page"]
