"""The live page in a browser."""

import json
import time

from tests.system_programs import find_browser
from trio_gossip._control.page_token import PageToken

PROGRAM = find_browser()
TOKEN = "a secret of some length"
HERE = {"host": "localhost:7980"}


def with_token(page):
    """Return the link that opens a page of this user."""
    return f"{page}?token={PageToken.load().text}"


async def ask(app, path, *, headers=HERE):
    """Send a request to the ASGI app, and return the response's status, headers and body."""
    path, _, query = path.partition("?")
    scope = {
        "type": "http",
        "method": "GET",
        "path": path,
        "raw_path": path.encode(),
        "root_path": "",
        "query_string": query.encode(),
        "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
    }
    messages = []

    async def send(message):
        messages.append(message)

    async def receive():
        return {"type": "http.request", "body": b"", "more_body": False}

    await app(scope, receive, send)
    start, *rest = messages
    found = {name.decode(): value.decode() for name, value in start["headers"]}
    return start["status"], found, b"".join(part.get("body", b"") for part in rest).decode()


def shows(browser, text, selector="main"):
    """Wait until the page shows ``text``, and return the elapsed seconds."""
    began = time.monotonic()
    script = (
        f"document.querySelector({json.dumps(selector)}).innerText.includes({json.dumps(text)})"
    )
    while not browser.value(script):
        assert time.monotonic() - began < 60, browser.value("document.body.innerText")
        browser.value("new Promise((done) => setTimeout(done, 20))")
    return time.monotonic() - began
