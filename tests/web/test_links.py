"""The link that ``trio-gossip token --link`` prints opens the live page, with any token."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import trio
import trio.testing

from tests.cli.processes import refusal, run
from tests.needs import need
from tests.own_network import can_have_own_network, enter_own_network
from tests.testing.page.browser import Browser
from tests.web.live_page import HERE, PROGRAM, TOKEN, ask, shows
from trio_gossip import open_member
from trio_gossip._control.page_token import VARIABLE, PageToken
from trio_gossip.web import serve_page
from trio_gossip.web._app import Site
from trio_gossip.web._auth import AccessGuard

ANY_PORT = "127.0.0.1:0"
AWKWARD = "a&b#c%41d+e f/пароль?=;0123"
PHONE = {"width": 390, "height": 500, "deviceScaleFactor": 1, "mobile": True}


def link_to(address):
    result = run("token", "--link", address)
    assert (result.exit_code, result.stderr) == (0, "")
    return result.stdout.strip()


@pytest.mark.parametrize(
    ("address", "link"),
    [
        ("http://127.0.0.1:8080", "http://127.0.0.1:8080/?token=a%26b"),
        ("localhost:8080", "http://localhost:8080/?token=a%26b"),
        ("[::1]:8080/#jobs", "http://[::1]:8080/?token=a%26b#jobs"),
        ("https://ops.test/a/explain?name=b", "https://ops.test/a/explain?name=b&token=a%26b"),
    ],
)
def test_a_link_keeps_the_parts_of_its_address(monkeypatch, address, link):
    monkeypatch.setenv(VARIABLE, "a&b")
    assert link_to(address) == link


@pytest.mark.parametrize("address", ["", ":8080", "http://[::1"])
def test_a_link_needs_a_host(address):
    assert "--link" in refusal("token", "--link", address)


async def test_only_a_token_that_was_given_is_called_wrong(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        app = AccessGuard(Site(a, "").app, PageToken(TOKEN), 7980)
        for path, headers, start in (
            ("/", {}, "token required"),
            ("/?token=", {}, "token required"),
            ("/?token=x", {}, "wrong token"),
            ("/", {"authorization": "Bearer x"}, "wrong token"),
        ):
            status, _, body = await ask(app, path, headers=HERE | headers)
            assert (status, body.partition(":")[0]) == (401, start)


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize(
    ("token", "can_be_pasted"),
    [(AWKWARD, False), ("not UTF-8 \udcff.", False), ("ab+c/d==", True), ("мой пароль", True)],
)
async def test_a_link_opens_the_page(browser, monkeypatch, token, can_be_pasted):
    monkeypatch.setenv(VARIABLE, token)
    async with open_member("a", ANY_PORT, leave_linger=0.0) as a, serve_page(a, ANY_PORT) as page:
        for link in [link_to(page), f"{page}?token={token}"] if can_be_pasted else [link_to(page)]:
            browser.call("Network.clearBrowserCookies")
            await trio.to_thread.run_sync(browser.visit, link)
            await trio.to_thread.run_sync(shows, browser, "live", "#link")
            assert browser.value("location.href") == page


@pytest.mark.long
@pytest.mark.sockets
async def test_a_link_scrolls_to_the_card_that_it_names(browser):
    is_in_view = """new Promise((done, fail) => {
      const isInView = () => scrollY > 0 && find("jobs").getBoundingClientRect().top < innerHeight;
      setInterval(() => isInView() && done(true), 20);
      setTimeout(fail, 30000, "the jobs stay out of view");
    })"""
    browser.call("Emulation.setDeviceMetricsOverride", **PHONE)
    async with open_member("a", ANY_PORT, leave_linger=0.0) as a, serve_page(a, ANY_PORT) as page:
        a.add_cron("report", "@yearly", trio.lowlevel.checkpoint)
        await trio.testing.wait_all_tasks_blocked()
        await trio.to_thread.run_sync(browser.visit, link_to(f"{page}#jobs"))
        await trio.to_thread.run_sync(shows, browser, "live", "#link")
        assert await trio.to_thread.run_sync(browser.value, is_in_view)


@pytest.mark.long
@pytest.mark.sockets
def test_a_phone_opens_the_page_on_an_address_other_than_loopback(tmp_path, monkeypatch):
    need("Chromium")
    if not can_have_own_network():
        pytest.skip("needs a network namespace")
    monkeypatch.setenv(VARIABLE, AWKWARD)
    monkeypatch.setenv("no_proxy", "*")

    command = [sys.executable, "-m", "trio_gossip", "agent", "--no-control", "--json"]
    command += ["--bind", ANY_PORT, "--http", "192.0.2.2:0"]

    def visit(phone, page):
        phone.call("Emulation.setDeviceMetricsOverride", **PHONE)
        for query, text in (("", "token required"), ("?token=x", "wrong token")):
            phone.visit(page + query)
            assert text in phone.value("document.body.innerText")
            assert phone.value("[innerWidth, visualViewport.scale]") == [PHONE["width"], 1]
        phone.visit(link_to(page))
        shows(phone, "live", "#link")
        assert not phone.value("isSecureContext"), "such a page lacks some of the browser's API"
        assert ["401" in problem for problem in phone.problems] == [True, True], phone.problems

    def in_own_network():
        enter_own_network()
        # Not with trio, which starts processes in threads that it shares with other tests.
        with subprocess.Popen(command, stdout=subprocess.PIPE) as member:
            try:
                with closing(Browser(PROGRAM, tmp_path)) as phone:
                    visit(phone, json.loads(member.stdout.readline())["http"])
            finally:
                member.kill()

    with ThreadPoolExecutor(1) as thread:  # the namespace ends with the thread
        thread.submit(in_own_network).result()
