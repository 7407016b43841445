"""A browser session with the chat example. It uses fixed ports: run it in a network namespace."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from itertools import count
from pathlib import Path

from tests.project.files import ROOT
from tests.project.terminal import PATIENCE, PATIENT_UVICORN
from tests.system_programs import find_browser
from tests.testing.page.browser import Browser
from trio_gossip import start_member

MARKUP = "<img src=x onerror=alert(1)>"
HELPERS = """
window.texts = (selector) => [...document.querySelectorAll(selector)].map((e) => e.textContent);
window.until = (check) => new Promise((done) => {
  const look = () => check() && (observer.disconnect(), done());
  const observer = new MutationObserver(look);
  observer.observe(document.body, { subtree: true, childList: true });
  look();
});
window.guests = {};
window.enter = (user) => new Promise((done) => {
  guests[user] = new WebSocket(`/ws?${new URLSearchParams({ room: "lobby", user })}`);
  guests[user].onmessage = () => done();
});
"""


def use_chat(browser, cluster, screenshot):
    def wait_for(selector, text, *, present=True):
        found = f"texts({json.dumps(selector)}).includes({json.dumps(text)})"
        browser.value(f"until(() => {found} === {json.dumps(present)})")

    def type_into(selector, text):
        browser.click(selector)
        browser.call("Input.insertText", text=text)

    def worker_of(user):
        with cluster.presence.changes("lobby") as changes:
            return next(each.member for found in changes for each in found if each.who == user)

    browser.visit("http://127.0.0.1:8000/")
    type_into("#user", "ann")
    browser.value("setTimeout(() => document.querySelector('button').click(), 0)")
    browser.wait_for("Page.loadEventFired")
    browser.value(HELPERS)
    wait_for("#online li", "ann")

    # The kernel chooses the worker. Stop ann's, so that the guests connect to the others.
    pid = int(worker_of("ann").rpartition("-")[2])
    os.kill(pid, signal.SIGSTOP)
    browser.value(f"Promise.all([enter('bob'), enter({json.dumps(MARKUP)})])")
    os.kill(pid, signal.SIGCONT)
    assert worker_of("bob") != worker_of("ann")
    wait_for("#online li", MARKUP)

    type_into("#text", "Is anybody here?")
    browser.click("#send")
    wait_for("#log span", "Is anybody here?")
    cluster.publish("chat/lobby", b"not JSON")
    for text in ("Yes, at another worker.", MARKUP):
        browser.value(f"guests.bob.send({json.dumps(text)})")
        wait_for("#log span", text)
    assert browser.value("texts('#log b')") == ["ann", "bob", "bob"]
    assert browser.value("document.images.length") == 0

    os.kill(int(worker_of("bob").rpartition("-")[2]), signal.SIGKILL)
    wait_for("#online li", "bob", present=False)
    wait_for("#log i", "Some messages may be missing here.")
    screenshot.write_bytes(browser.screenshot())

    os.kill(pid, signal.SIGKILL)
    wait_for("#log i", "Disconnected. Some messages may be missing here.")
    wait_for("#online li", "ann")
    type_into("#text", "Back again.")
    browser.click("#send")
    wait_for("#log span", "Back again.")
    assert browser.problems == []


def wait_listening(server):
    """Wait until all three workers have started, and the port accepts connections."""
    started = count(1)
    for line in server.stderr:
        if "startup complete" in line and next(started) == 3:
            break
    # A worker logs that line before it listens.
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            socket.create_connection(("127.0.0.1", 8000), PATIENCE).close()
        except ConnectionRefusedError:
            assert time.monotonic() < deadline, "the server does not listen"
            time.sleep(0.05)
        else:
            return


def main(folder):
    command = [sys.executable, "-m", "uvicorn", "chat:app", "--workers", "3"]
    with subprocess.Popen(
        command,
        cwd=ROOT / "docs/examples/chat",
        env=os.environ | PATIENT_UVICORN,
        stderr=subprocess.PIPE,
        text=True,
    ) as server:
        browser = Browser(find_browser(), folder / "profile")
        try:
            wait_listening(server)
            with start_member("observer", "127.0.0.1", cluster="chat") as cluster:
                use_chat(browser, cluster.within(60), folder / "chat.png")
        finally:
            browser.close()
            server.terminate()
            log = server.stderr.read()
            sys.stderr.write(log)
    assert "Traceback" not in log


if __name__ == "__main__":
    main(Path(sys.argv[1]))
