"""A dependency-free driver for headless Chromium, using the DevTools protocol over a pipe."""

from __future__ import annotations

import base64
import fcntl
import json
import os
import select
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.socket_folders import SHORT_TMPDIR

PATIENCE = 60
"""Seconds to wait for the browser before a test fails. No result depends on this value."""

# The browser reads commands from descriptor 3 and writes responses to 4. Python may be using these
# numbers, so a small process moves the pipe there and then execs the browser.
TRAMPOLINE = (
    "import os, sys; read, write = int(sys.argv[1]), int(sys.argv[2]);"
    "os.dup2(read, 3); os.dup2(write, 4); os.execv(sys.argv[3], sys.argv[3:])"
)
UNUSED_FEATURES = (
    "SpareRendererForSitePerProcess",
    *("PreloadTopChromeWebUI", "WebUIOmniboxPopup", "WebUIOmniboxAimPopup"),
)
"""Each makes the browser start a process: for a spare tab, or for one of its own menus."""

OPTIONS = (
    *("--headless=new", "--remote-debugging-pipe", "--no-first-run", "--disable-gpu"),
    # Keep all traffic local. The sandbox is not available when running as root.
    *("--no-sandbox", "--disable-dev-shm-usage", "--disable-background-networking"),
    *("--disable-extensions", "--disable-sync", "--mute-audio", "--window-size=1280,800"),
    f"--disable-features={','.join(UNUSED_FEATURES)}",
)


class PageError(Exception):
    """A script in the page failed."""


class Browser:
    """One browser. Its commands go to the tab in front."""

    def __init__(self, program: str, profile: Path) -> None:
        theirs_in, self._commands = self._pipe()
        self._responses, theirs_out = self._pipe()
        command = [sys.executable, "-c", TRAMPOLINE, str(theirs_in), str(theirs_out), program]
        self._process = subprocess.Popen(
            [*command, *OPTIONS, f"--user-data-dir={profile}", "about:blank"],
            pass_fds=(theirs_in, theirs_out),
            env=os.environ | {"TMPDIR": SHORT_TMPDIR},  # Chromium binds a Unix socket there
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        os.close(theirs_in)
        os.close(theirs_out)
        self._rest = b""
        self._last_id = 0
        self._session: str | None = None
        self.problems: list[str] = []
        """Console errors and uncaught script exceptions from the pages."""
        targets = self.call("Target.getTargets")["targetInfos"]
        self.requests: list[str] = []
        self.first_tab = next(each["targetId"] for each in targets if each["type"] == "page")
        self._attach(self.first_tab)

    def _attach(self, tab: str) -> None:
        self._session = None
        self._session = self.call("Target.attachToTarget", targetId=tab, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network"):
            self.call(f"{domain}.enable")

    @staticmethod
    def _pipe() -> tuple[int, int]:
        """Return a pipe whose descriptors are above those that the trampoline replaces."""
        ends = os.pipe()
        moved = tuple(fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, 10) for end in ends)
        for end in ends:
            os.close(end)
        return moved[0], moved[1]

    def close(self) -> None:
        os.close(self._commands)
        os.close(self._responses)
        self._process.kill()
        self._process.wait()

    # -- the protocol -------------------------------------------------------------------

    def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Send a command and wait for its response."""
        self._last_id += 1
        message = {"id": self._last_id, "method": method, "params": parameters}
        if self._session is not None:
            message["sessionId"] = self._session
        data = json.dumps(message).encode() + b"\0"
        while data:
            data = data[os.write(self._commands, data) :]
        while True:
            response = self._next()
            if response.get("id") == self._last_id:
                assert "error" not in response, f"{method}: {response['error']}"
                return response["result"]

    def wait_for(self, method: str) -> None:
        """Wait for the browser event named ``method``."""
        while self._next().get("method") != method:
            pass

    def _next(self) -> dict[str, Any]:
        while b"\0" not in self._rest:
            ready, _, _ = select.select([self._responses], [], [], PATIENCE)
            assert ready, "timed out waiting for the browser"
            data = os.read(self._responses, 1 << 16)
            assert data, "the browser closed its pipe"
            self._rest += data
        raw, self._rest = self._rest.split(b"\0", 1)
        message = json.loads(raw)
        self._record_event(message.get("method"), message.get("params", {}))
        return message

    def _record_event(self, method: str | None, params: dict[str, Any]) -> None:
        if method == "Runtime.exceptionThrown":
            self.problems.append(json.dumps(params["exceptionDetails"]))
        elif method == "Log.entryAdded" and params["entry"]["level"] == "error":
            self.problems.append(params["entry"]["text"])
        elif method == "Network.requestWillBeSent":
            self.requests.append(params["request"]["url"])

    # -- user actions ----------------------------------------------------------------------

    def open(self, path: Path, fragment: str = "") -> None:
        """Open a file via a blank page, because changing only the fragment would not reload it."""
        self.visit("about:blank")
        self.requests: list[str] = []
        self.visit(f"{path.as_uri()}#{fragment}")

    def open_tab(self) -> None:
        """Open a blank tab, which hides the others."""
        self.switch_to(self.call("Target.createTarget", url="about:blank")["targetId"])

    def switch_to(self, tab: str) -> None:
        self._attach(tab)
        self.call("Page.bringToFront")

    def visit(self, address: str) -> None:
        """Navigate to ``address`` and wait until the page has loaded."""
        self.call("Page.navigate", url=address)
        self.wait_for("Page.loadEventFired")

    def value(self, script: str) -> Any:
        """Evaluate an expression in the page and return its value, awaiting it if it is a
        promise.
        """
        response = self.call(
            "Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True
        )
        if "exceptionDetails" in response:
            raise PageError(json.dumps(response["exceptionDetails"]))
        return response["result"].get("value")

    def press(self, key: str, *, shift: bool = False) -> None:
        modifiers = 8 if shift else 0
        text = {"text": key} if len(key) == 1 else {}
        self.call("Input.dispatchKeyEvent", type="keyDown", key=key, modifiers=modifiers, **text)
        self.call("Input.dispatchKeyEvent", type="keyUp", key=key, modifiers=modifiers)

    def mouse(self, kind: str, x: float, y: float) -> None:
        self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    def click(self, selector: str) -> None:
        x, y = self.middle(selector)
        self.mouse("mousePressed", x, y)
        self.mouse("mouseReleased", x, y)

    def middle(self, selector: str) -> tuple[float, float]:
        box = self.box(selector)
        return box["x"] + box["width"] / 2, box["y"] + box["height"] / 2

    def box(self, selector: str) -> dict[str, float]:
        """Return the bounding box of an element."""
        element = f"document.querySelector({json.dumps(selector)})"
        return self.value(f"{element}.getBoundingClientRect().toJSON()")

    def screenshot(self) -> bytes:
        return base64.b64decode(self.call("Page.captureScreenshot", format="png")["data"])
