"""The live page on real hosts, at an address other than loopback."""

import os
import shlex
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest

from tests.cli.processes import run
from tests.hosts import hosts
from tests.needs import need
from tests.testing.page.browser import Browser
from tests.web.live_page import PROGRAM, shows

pytestmark = [pytest.mark.long, pytest.mark.sockets]

TOKEN = "0123456789abcdef"
HTTP = "10.9.0.1:8080"
MEMBER = """
import sys
import trio
import trio_gossip

async def main(name, address, keyring, http=None):
    async with trio_gossip.open_member(
        name, f"{address}:7946", join=["10.9.0.1:7946"], keyring=keyring, http=http, profile="local"
    ) as member:
        member.add_singleton("report", trio.sleep_forever)
        print("started", flush=True)
        await trio.to_thread.run_sync(sys.stdin.read)

trio.run(main, *sys.argv[1:])
"""


def start_member(stack, host, *arguments):
    process = subprocess.Popen(
        [*host.prefix, sys.executable, "-c", MEMBER, *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ | {"TRIO_GOSSIP_HTTP_TOKEN": TOKEN},
    )
    stack.enter_context(process)
    stack.callback(process.kill)
    assert process.stdout.readline() == "started\n"


def browser_on(host, folder):
    launcher = folder / "browser"
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join([*host.prefix, PROGRAM])} "$@"\n')
    launcher.chmod(0o700)
    return Browser(str(launcher), folder / "profile")


def test_the_page_names_the_silent_hosts_for_which_jobs_wait(tmp_path):
    need("Chromium")
    keyring = tmp_path / "cluster.keys"
    assert run("keygen", "--out", keyring).exit_code == 0
    with ExitStack() as stack:
        near, *far = stack.enter_context(hosts(3, "10.9.0.{}/24"))
        start_member(stack, near, "a", "10.9.0.1", keyring, HTTP)
        start_member(stack, far[0], "b", "10.9.0.2", keyring)
        start_member(stack, far[1], "c", "10.9.0.3", keyring)
        browser = stack.enter_context(closing(browser_on(near, tmp_path)))
        browser.visit(f"http://{HTTP}/?token={TOKEN}")
        shows(browser, "1 running", "#job-counts")
        shows(browser, "No problems seen by a", "#verdict")

        for host in far:
            host.ip("link set eth0 down")
        shows(browser, "is waiting for hosts: it does not run 'report'", "#trouble")
        shows(browser, "10.9.0.2, 10.9.0.3", "#trouble")
        shows(browser, "trio-gossip forget b c", "#trouble")
        shows(browser, "report has no runner", "#trouble")

        for host in far:
            host.ip("link set eth0 up")
        shows(browser, "No problems seen by a", "#verdict")
        assert browser.problems == []
