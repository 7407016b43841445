"""A member's HTTP server: live page, JSON, metrics and health checks. Needs the ``web`` extra.

``_app.py`` has the routes, ``_reports.py`` the member's condition and data, ``_event_log.py`` the
recent events, ``_event_stream.py`` the server-sent events, and ``_event_records.py`` the JSON of
both. ``_json_response.py`` sends values in parts. The page's script is split by card in
``static/``, and served as one file.

Processes that find their HTTP address in use keep a connection to the one that serves it
(``_workers.py``), and ``_exposition.py`` merges their metrics for each scrape.
"""

from __future__ import annotations

try:
    from trio_gossip.web._serve import serve_page
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        f"{error.name} is not installed: the live page needs the 'web' extra of trio-gossip",
        name=error.name,
    ) from None

__all__ = ["serve_page"]
