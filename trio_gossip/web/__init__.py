"""A member's HTTP server: live page, JSON, metrics and health checks. Needs the ``web`` extra."""

from __future__ import annotations

try:
    from trio_gossip.web._serve import serve_page
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"{error.name} is not installed: the live page needs the 'web' extra of trio-gossip",
        name=error.name,
    ) from None

__all__ = ["serve_page"]
