"""The story's lines about the requests and WebSockets of simulated applications.

A line has the method and the path, but never the query string, a header or a body, which may hold
secrets. What only befalls a request, such as a refusal, has no member, because no process did it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from trio_gossip.testing.kit.story import quoted

if TYPE_CHECKING:
    from collections.abc import Mapping

    from trio_gossip.testing.kit.story import Story
    from trio_gossip.testing.kit.tasks import Tasks


class RequestNarrator:
    """The observer of one request or WebSocket, in the process that serves it."""

    def __init__(self, story: Story, tasks: Tasks, scope: Mapping[str, Any]) -> None:
        self._story = story
        self._tasks = tasks
        self._request = _describe(scope)
        self._is_websocket = _is_websocket(scope)
        self._status: object = None
        self._is_complete = False

    def began(self) -> None:
        """Tell that the application is about to be called."""
        self._tell(f"begins {self._request}")

    def sending(self, event: Mapping[str, Any]) -> None:
        """Tell of an ASGI event that the client is about to get, if it is a decisive one."""
        kind = event.get("type")
        if kind == "http.response.start":
            self._status = event.get("status")
        elif kind == "http.response.body" and not event.get("more_body"):
            self._is_complete = True
            self._tell(f"answers {self._request} with status {self._status}")
        elif kind == "websocket.accept":
            self._tell(f"accepts {self._request}")

    def returned(self) -> None:
        """Tell that the application has returned, unless its response was the end."""
        if self._is_websocket:
            self._tell(f"ends {self._request}")
        elif not self._is_complete:
            self._tell(f"ends {self._request} without a complete response")

    def raised(self, error: BaseException) -> None:
        """Tell the type of the application's error."""
        self._tell(f"raises {type(error).__name__} in {self._request}")

    def cut_off(self) -> None:
        """Tell that the process was killed during the request."""
        sentence = f"{self._request} is cut off: {self._tasks.name} was killed"
        self._story.tell("request", "", sentence)

    def _tell(self, sentence: str) -> None:
        if not self._tasks.is_dead:  # a killed process would not have run its cleanup
            self._story.tell("request", self._tasks.name, sentence)


def tell_refusal(story: Story, scope: Mapping[str, Any], host: str) -> None:
    """Tell of a request for a host that no process serves."""
    story.tell("request", "", f"{_describe(scope)} is refused: {host} is not serving")


def _is_websocket(scope: Mapping[str, Any]) -> bool:
    return scope.get("type") == "websocket"


def _describe(scope: Mapping[str, Any]) -> str:
    # A scope that a test has written by hand may have no more than its application reads.
    what = "the WebSocket" if _is_websocket(scope) else scope.get("method", "the request")
    return f"{what} {quoted(scope.get('path', ''))}"
