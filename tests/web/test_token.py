"""The live page needs a token on loopback too, and ``trio-gossip token`` prints it."""

import json
import shutil
import socket
from contextlib import AsyncExitStack

import pytest
import trio

from tests.cli.processes import PATIENCE, agent, refusal, run, run_python
from tests.web.live_page import HERE, TOKEN, ask, shows
from tests.web.workers import attach, worker
from trio_gossip import ConfigError, open_member
from trio_gossip._control import locations
from trio_gossip._control.page_token import VARIABLE, PageToken
from trio_gossip._model.addresses import Address, parse_address
from trio_gossip.web import serve_page
from trio_gossip.web._app import Site
from trio_gossip.web._auth import AccessGuard
from trio_gossip.web._serve import Web


@pytest.fixture
def key_folder(tmp_path, monkeypatch):
    """Make this process keep its user's key in a folder of the test, and return that folder."""
    folder = tmp_path / "shm"
    folder.mkdir()
    monkeypatch.setattr(locations, "SHARED", (str(folder),))
    monkeypatch.setattr(locations, "SESSIONS", str(tmp_path / "missing"))
    return folder


def printed_token():
    result = run("token")
    assert (result.exit_code, result.stderr, result.stdout.count("\n")) == (0, "", 1)
    return result.stdout.strip()


def bearer(token):
    return HERE | {"authorization": f"Bearer {token}"}


def guarded(cluster):
    return AccessGuard(Site(cluster, "").app, PageToken.load(), 7980)


async def get(http, path, token=""):
    """Return the status and the body of a response from a real server."""
    async with await trio.open_tcp_stream(*parse_address(http)) as stream:
        headers = f"Host: localhost\r\nAuthorization: Bearer {token}"
        await stream.send_all(f"GET {path} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        response = b"".join([bytes(part) async for part in stream]).decode()
    return int(response.split()[1]), response.partition("\r\n\r\n")[2]


@pytest.mark.parametrize(
    ("variable", "open_paths", "cure"),
    [
        ("", {"/livez", "/readyz", "/metrics"}, "trio-gossip token"),
        (TOKEN, {"/livez", "/readyz"}, VARIABLE),
    ],
)
async def test_every_route_but_the_open_ones_needs_the_printed_token(
    gossip_network, monkeypatch, variable, open_paths, cure
):
    monkeypatch.setenv(VARIABLE, variable)
    token = printed_token()
    async with gossip_network.clusters("a") as (a,):
        app = guarded(a)
        paths = {route.path for route in Site(a, "").app.routes}
        for path in open_paths:
            assert (await ask(app, path))[0] == 200
        for path in paths - open_paths:
            for query, headers in (("", HERE), ("?token=", bearer("")), ("?token=x", bearer("x"))):
                status, _, body = await ask(app, path + query, headers=headers)
                assert status == 401
                assert cure in body
                assert token not in body
        for path in paths - {"/stream"}:  # it never ends
            assert (await ask(app, path, headers=bearer(token)))[0] == 200


async def test_the_users_token_opens_no_page_that_was_given_another(gossip_network, monkeypatch):
    own = printed_token()
    monkeypatch.setenv(VARIABLE, f'"{TOKEN}"\n')
    assert printed_token() == TOKEN
    async with gossip_network.clusters("a") as (a,):
        assert (await ask(guarded(a), "/members", headers=bearer(own)))[0] == 401


async def test_other_sites_get_neither_the_open_metrics_nor_data(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        app = guarded(a)
        for host in ("127.0.0.1:1", "[::1]:7980", "localhost"):
            assert (await ask(app, "/metrics", headers={"host": host}))[0] == 200
        # DNS rebinding: a foreign host name that resolves to 127.0.0.1.
        for host in ("evil.example:7980", "", "[::1"):
            assert (await ask(app, "/metrics", headers={"host": host}))[0] == 421
            assert (await ask(app, "/members", headers={"host": host}))[0] == 401
        for path in ("/metrics", "/members"):
            for origin, status in (("http://evil.example", 403), ("http://localhost:7980", 200)):
                headers = bearer(printed_token()) | {"origin": origin}
                assert (await ask(app, path, headers=headers))[0] == status


async def test_a_base64_token_can_be_pasted_into_the_link(gossip_network, monkeypatch):
    monkeypatch.setenv(VARIABLE, "ab+cd/ef+0123456789==")
    async with gossip_network.clusters("a") as (a,):
        assert (await ask(guarded(a), f"/?token={printed_token()}"))[0] == 303
        assert (await ask(guarded(a), "/?token=abcd/ef0123456789=="))[0] == 401


async def test_a_wrong_token_leaves_the_address_if_a_cookie_opens_the_page(gossip_network):
    token = printed_token()
    async with gossip_network.clusters("a") as (a,):
        app = guarded(a)
        cookie = (await ask(app, f"/?token={token}"))[1]["set-cookie"].partition(";")[0]
        status, headers, _ = await ask(app, "/?token=wrong", headers=HERE | {"cookie": cookie})
        assert (status, headers["location"]) == (303, "./")
        status, headers, _ = await ask(app, "/?token=wrong", headers=HERE | {"cookie": cookie[:-1]})
        assert (status, "set-cookie" in headers) == (401, False)


def test_the_token_stays_the_same_and_differs_for_another_key(key_folder):
    first = printed_token()
    assert printed_token() == first
    assert first not in repr(PageToken.load())
    shutil.rmtree(next(key_folder.iterdir()))
    assert printed_token() != first


def test_without_a_place_for_the_key_the_command_and_the_page_name_the_variable(
    key_folder, monkeypatch
):
    key_folder.rmdir()
    assert f"set {VARIABLE}" in refusal("token")
    with pytest.raises(ConfigError, match=f"set {VARIABLE}"):
        Web(Address("127.0.0.1", 0))
    monkeypatch.setenv(VARIABLE, TOKEN)
    assert printed_token() == Web(Address("127.0.0.1", 0))._token.text == TOKEN


def test_the_command_refuses_a_variable_that_the_page_would_refuse(monkeypatch):
    monkeypatch.setenv(VARIABLE, f"{TOKEN} # a comment")
    error = refusal("token")
    assert VARIABLE in error
    assert TOKEN not in error


@pytest.mark.long
def test_the_command_needs_no_web_extra():
    code = "import sys\nsys.modules['starlette'] = None\nfrom trio_gossip.cli import main\nmain()"
    assert run_python(code, "token").stdout.strip() == printed_token()


@pytest.mark.long
@pytest.mark.sockets
async def test_a_member_asks_for_the_token_and_never_logs_it(caplog):
    caplog.set_level("DEBUG")
    token = printed_token()
    async with open_member("a", "127.0.0.1:0", http="127.0.0.1:0"):
        http = caplog.text.rpartition("the live page is at http://")[2].split("/")[0]
        assert (await get(http, "/shared"))[0] == 401
        assert (await get(http, "/shared", token))[0] == 200
        assert (await get(http, f"/?token={token}"))[0] == 303
        assert (await get(http, f"/?token={token} malformed"))[0] == 400
    assert token not in caplog.text


@pytest.mark.long
@pytest.mark.sockets
async def test_workers_share_the_users_token_and_admit_no_worker_without_it():
    token = printed_token()
    async with worker("a") as http, worker("b", http), AsyncExitStack() as stack:
        assert (await attach(stack, http, token=""))[1] == 401
        with trio.fail_after(PATIENCE):
            while 'member="b"' not in (await get(http, "/metrics"))[1]:
                pass
        assert (await get(http, "/calls"))[0] == 401
        assert json.loads((await get(http, "/calls", token))[1])["workers"] == ["a", "b"]


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("is_waiting", [False, True])
async def test_the_token_outlasts_the_removal_of_the_key_at_a_logout(
    gossip_network, key_folder, is_waiting
):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        http = "{}:{}".format(*taken.getsockname()) if is_waiting else "127.0.0.1:0"
        async with gossip_network.clusters("a") as (a,), serve_page(a, http):
            token = printed_token()
            shutil.rmtree(next(key_folder.iterdir()))
            await gossip_network.run_for(5)
            assert printed_token() == token


@pytest.mark.parametrize("has_dropped_root", [False, True])
async def test_a_page_takes_the_older_key_that_returns_unless_it_is_another_users(
    gossip_network, key_folder, tmp_path, monkeypatch, nursery, has_dropped_root
):
    older = PageToken.load()
    shutil.rmtree(next(key_folder.iterdir()))
    token = PageToken.load()
    first = token.text
    nursery.start_soon(token.keep)
    async with gossip_network.clusters("a") as (a,):
        app = AccessGuard(Site(a, "").app, token, 7980)
        older.user_key.restore()
        if has_dropped_root:
            monkeypatch.setattr(locations, "SHARED", (str(tmp_path),))
        await gossip_network.run_for(2)
        statuses = [
            (await ask(app, "/", headers=bearer(text)))[0] for text in (first, printed_token())
        ]
    assert statuses == ([200, 401] if has_dropped_root else [401, 200])


@pytest.mark.long
@pytest.mark.sockets
async def test_the_printed_token_opens_an_agents_page_in_a_browser(browser):
    token = printed_token()
    options = ("--no-control", "--http", "127.0.0.1:0", "--log-level", "debug")
    async with agent("a", *options) as (a, _):
        page = json.loads(a.lines[0])["http"]
        await trio.to_thread.run_sync(browser.visit, page)
        assert "trio-gossip token" in browser.value("document.body.innerText")
        await trio.to_thread.run_sync(browser.visit, f"{page}?token={token}")
        await trio.to_thread.run_sync(shows, browser, "live", "#link")
        assert browser.value("location.href") == page
        a.process.terminate()
        assert token not in f"{a.lines} {await a.rest()} {a.errors}"
