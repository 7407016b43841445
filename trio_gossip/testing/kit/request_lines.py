"""The story's lines about the requests and WebSockets of simulated applications.

A line has the method and the path, but never the query string, a header or a body, which may hold
secrets. What only befalls a request, such as a refusal, has no member, because no process did it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

    from trio_gossip.testing.kit.story import Story
    from trio_gossip.testing.kit.tasks import Tasks

_REQUEST: Final = "{method} {path!r}"


class RequestNarrator:
    """The observer of one request or WebSocket, in the process that serves it."""

    def __init__(self, story: Story, tasks: Tasks, scope: Mapping[str, Any]) -> None:
        self._story = story
        self._tasks = tasks
        self._request = _arguments(scope)
        self._is_websocket = _is_websocket(scope)
        self._status: object = None
        self._is_complete = False

    def began(self) -> None:
        """Tell that the application is about to be called."""
        self._tell(f"begins {_REQUEST}")

    def sending(self, event: Mapping[str, Any]) -> None:
        """Tell of an ASGI event that the client is about to get, if it is a decisive one."""
        kind = event.get("type")
        if kind == "http.response.start":
            self._status = event.get("status")
        elif kind == "http.response.body" and not event.get("more_body"):
            self._is_complete = True
            self._tell(f"answers {_REQUEST} with status {{status}}", status=str(self._status))
        elif kind == "websocket.accept":
            self._tell(f"accepts {_REQUEST}")

    def returned(self) -> None:
        """Tell that the application has returned, unless its response was the end."""
        if self._is_websocket:
            self._tell(f"ends {_REQUEST}")
        elif not self._is_complete:
            self._tell(f"ends {_REQUEST} without a complete response")

    def raised(self, error: BaseException) -> None:
        """Tell the type of the application's error."""
        self._tell(f"raises {{error}} in {_REQUEST}", error=type(error).__name__)

    def cut_off(self) -> None:
        """Tell that the process was killed during the request."""
        template = _REQUEST + " is cut off: {peer} was killed"
        self._story.tell("request", "", template, peer=self._tasks.name, **self._request)

    def _tell(self, template: str, **arguments: str) -> None:
        if not self._tasks.is_dead:  # a killed process would not have run its cleanup
            self._story.tell("request", self._tasks.name, template, **self._request, **arguments)


def tell_refusal(story: Story, scope: Mapping[str, Any], host: str) -> None:
    """Tell of a request for a host that no process serves."""
    template = _REQUEST + " is refused: {peer} is not serving"
    story.tell("request", "", template, peer=host, **_arguments(scope))


def _is_websocket(scope: Mapping[str, Any]) -> bool:
    return scope.get("type") == "websocket"


def _arguments(scope: Mapping[str, Any]) -> dict[str, str]:
    # A scope that a test has written by hand may have no more than its application reads.
    what = "the WebSocket" if _is_websocket(scope) else scope.get("method", "the request")
    return {"method": str(what), "path": str(scope.get("path", ""))}
