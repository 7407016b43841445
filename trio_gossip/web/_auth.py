"""Decides which clients may read the web address of a member."""

from __future__ import annotations

import hmac
from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode, urlsplit

from starlette.datastructures import Headers, QueryParams
from starlette.requests import cookie_parser
from starlette.responses import PlainTextResponse, RedirectResponse, Response

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Receive, Scope, Send

PROBES: Final = frozenset({"/livez", "/readyz"})
"""Paths for everybody: a probe has no token, and hears only whether the process runs."""

_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})


class Guard:
    """Keeps out strangers, and pages of other sites.

    A browser sends requests for any page that it shows. So the host that was asked must be one of
    ours, or a name that somebody pointed at 127.0.0.1 would open it to their page; and a request
    must not come from another site.

    Args:
        app: what is guarded.
        token: that everybody must have; empty where only this machine can connect.
        port: where it is served.
    """

    def __init__(self, app: ASGIApp, token: str, port: int) -> None:
        self._app = app
        self._token = token.encode(errors="surrogateescape")
        # Browsers send a cookie to all ports of a host. So it does not have the token itself, is
        # good for this port only, and leaves those of other ports and tokens alone.
        digest = hmac.digest(self._token, b"cookie for port %d" % port, "sha256").hex()
        self._cookie, self._cookie_value = f"trio-gossip-{digest[:8]}", digest[8:]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request, or have it answered."""
        await (self._refusal(scope) or self._app)(scope, receive, send)

    def _refusal(self, scope: Scope) -> Response | None:
        if scope["path"] in PROBES:
            return None
        headers = Headers(scope=scope)
        host = headers.get("host", "")
        origin = headers.get("origin")
        if origin is not None and origin.partition("://")[2] != host:
            return PlainTextResponse("this is not for pages of other sites\n", 403)
        if not self._token:
            if _host_of(host) in _LOOPBACK:
                return None
            return PlainTextResponse("ask for it by the name localhost or 127.0.0.1\n", 421)
        query = QueryParams(scope["query_string"])
        if self._is_token(query.get("token", "").encode()):
            return self._redirect(scope["path"], query)
        scheme, _, bearer = headers.get("authorization", "").partition(" ")
        if scheme.lower() == "bearer" and self._is_token(bearer.strip().encode("latin-1")):
            return None
        known = cookie_parser(headers.get("cookie", "")).get(self._cookie, "")
        if hmac.compare_digest(known.encode(), self._cookie_value.encode()):
            return None
        return PlainTextResponse(
            "say who you are: ?token=..., or the header Authorization: Bearer ...\n",
            401,
            {"WWW-Authenticate": "Bearer"},
        )

    def _redirect(self, path: str, query: QueryParams) -> Response:
        """To the same place without the token: the browser has a cookie from here on."""
        rest = urlencode([(name, value) for name, value in query.multi_items() if name != "token"])
        # Relative, since a proxy may serve this below another path.
        redirect = RedirectResponse(f"./{path.rpartition('/')[2]}{rest and '?'}{rest}", 303)
        # "lax": a link on a page of another site may lead here.
        redirect.set_cookie(self._cookie, self._cookie_value, httponly=True, samesite="lax")
        return redirect

    def _is_token(self, data: bytes) -> bool:
        return hmac.compare_digest(data, self._token)


def _host_of(host: str) -> str:
    """The name in a Host header, without its port."""
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""
