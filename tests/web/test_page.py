"""An agent's HTTP interface: responses, access control, and the status page in a real browser."""

import json
import socket
from urllib.parse import quote

import pytest
import trio

from tests.cli.processes import PATIENCE, agent, run
from tests.compatibility.versions import CURRENT
from tests.drivers import driver_of
from tests.kernel import HAS_IPV6
from tests.web.live_page import TOKEN, ask, shows, with_token
from trio_gossip import Config, ContactLost, open_member, serve_cluster
from trio_gossip._control.page_token import PageToken
from trio_gossip._model.addresses import Address
from trio_gossip._util.white_space import to_white_space
from trio_gossip.web import serve_page
from trio_gossip.web._app import STREAMS_MAX, Site, _StreamEndpoint
from trio_gossip.web._auth import AccessGuard
from trio_gossip.web._serve import Web
from trio_gossip_transports import MemoryNetwork


@pytest.mark.long
async def test_the_api_serves_members_state_explanations_and_metrics(gossip_network):
    async with gossip_network.clusters("a", "b", "c", tags={"role": "<b>"}) as (a, _, _):
        app = Site(a, "shop").app
        a.state.set("load", b"1")
        a.shared.set("leader", b"<i>")
        await gossip_network.run_for(5)

        async def get_json(path):
            status, _, body = await ask(app, path)
            assert status == 200
            return json.loads(body)

        found = await get_json("/members")
        assert (found["cluster"], found["local"], found["isolated"]) == ("shop", "a", False)
        assert found["reached"] == "yes"
        assert [each["name"] for each in found["members"]] == ["a", "b", "c"]
        assert [each["tags"] for each in found["members"]] == [{"role": "<b>"}] * 3
        assert {each["version"] for each in found["members"]} == {CURRENT}
        assert sum(each["round_trip"] is not None for each in found["members"]) >= 1
        assert await get_json("/state") == {"items": [{"key": "load", "owner": "a", "value": "1"}]}
        assert (await get_json("/shared?prefix=lead"))["items"][0]["value"] == "<i>"
        assert "b joined" in (await get_json("/explain?name=b"))["lines"][0]
        metrics = (await ask(app, "/metrics"))[2]
        assert 'trio_gossip_members{cluster="",member="a",state="alive"} 3.0' in metrics
        assert 'trio_gossip_reached{cluster="",how="yes",member="a"} 1.0' in metrics
        assert 'trio_gossip_reached{cluster="",how="no",member="a"} 0.0' in metrics
        assert (await ask(app, "/nothing"))[0] == 404


@pytest.mark.long
async def test_a_member_that_is_cut_off_is_alive_and_not_ready(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as (a, _, _):
        app = Site(a, "").app
        assert [(await ask(app, path))[0] for path in ("/livez", "/readyz")] == [200, 200]
        gossip_network.partition({"a"}, {"b", "c"})
        await gossip_network.run_for(60)
        assert (await ask(app, "/livez"))[0] == 200
        assert (await ask(app, "/readyz"))[::2] == (503, "this member is isolated\n")
        assert json.loads((await ask(app, "/members"))[2])["trouble"]["kind"] == "cut off"
        await a.leave()
        assert (await ask(app, "/readyz"))[::2] == (503, "this member has left\n")


async def readiness(cluster):
    """Return the status and body of both forms of ``/readyz``, as a set."""
    app = Site(cluster, "").app
    return {(await ask(app, path))[::2] for path in ("/readyz", "/readyz?exclude=isolation")}


@pytest.mark.long
async def test_both_forms_of_readyz_fail_without_a_lease(gossip_network):
    async with gossip_network.clusters("a", "b", "c", quorum="a b c") as (a, b, _):
        await gossip_network.run_for(5)
        assert await readiness(a) == {(200, "ready\n")}
        with gossip_network.isolate("a"):
            await gossip_network.run_for(3.1)
            ((status, cause),) = await readiness(a)
            assert status == 503
            assert cause.startswith("this member has no quorum: ")
            assert await readiness(b) == {(200, "ready\n")}
        await gossip_network.run_for(15)
        assert await readiness(a) == {(200, "ready\n")}


@pytest.mark.long
async def test_both_forms_of_readyz_fail_after_a_pause_before_any_timer_has_run(gossip_network):
    async def program(name):  # a pause suspends the tasks of a program, and so its member's timers
        async with open_member(name, join="a", quorum="a b c"):
            await trio.sleep_forever()

    async with gossip_network.programs(program, "a", "b", "c") as (a, _, _):
        await gossip_network.run_for(5)
        assert await readiness(a) == {(200, "ready\n")}
        with gossip_network.pause("a"):
            await gossip_network.run_for(3.1)
            # The member's tasks are still suspended, as for a request that is the first to resume.
            assert await readiness(a) == {(503, "this member has no quorum\n")}
        assert {status for status, _ in await readiness(a)} == {503}


@pytest.mark.long
async def test_both_forms_of_readyz_pass_on_a_lone_referee(gossip_network):
    async with gossip_network.clusters("a", "b", "c", quorum="a") as (a, _, _):
        await gossip_network.run_for(5)
        gossip_network.isolate("a")
        was_isolated = False
        for _ in range(60):
            await gossip_network.run_for(0.5)
            was_isolated |= a.is_isolated
            assert await readiness(a) == {(200, "ready\n")}
        assert was_isolated


async def test_the_page_loads_nothing_from_other_sites(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        policy = (await ask(Site(a, "").app, "/"))[1]["content-security-policy"]
        assert "default-src 'none'" in policy
        assert "unsafe" not in policy


async def test_other_machines_need_the_token(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        app = AccessGuard(Site(a, "").app, PageToken(TOKEN), 7980)
        there = {"host": "10.0.0.1:7980"}

        async def status(path="/members", **headers):
            return (await ask(app, path, headers=there | headers))[0]

        assert await status() == await status(authorization="Bearer x") == 401
        assert (await ask(app, "/", headers=there))[1]["www-authenticate"] == "Bearer"
        assert await status("/members?token=x") == 401
        assert await status("/readyz") == await status("/livez") == 200
        for scheme in ("Bearer", "bearer", "BEARER "):
            assert await status(authorization=f"{scheme} {TOKEN}") == 200
        assert await status(authorization=f"Basic {TOKEN}") == 401


async def test_a_token_link_sets_a_cookie_and_redirects_without_the_token(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        there = {"host": "10.0.0.1:7980"}

        async def enter(port, token, path="/"):
            """Log in with a token; return the cookie that a browser would keep, and the redirect
            target.
            """
            app = AccessGuard(Site(a, "").app, PageToken(token), port)
            assert (await ask(app, path, headers=there | {"authorization": f"Bearer {token}"}))[
                0
            ] == 200
            given = quote(token)
            status, headers, _ = await ask(app, f"{path}?token={given}&name=b+c", headers=there)
            cookie = headers["set-cookie"]
            assert status == 303
            assert token not in cookie
            assert given not in cookie
            assert "HttpOnly" in cookie
            assert "SameSite=lax" in cookie  # the link may be on another site's page
            return app, cookie.partition(";")[0], headers["location"]

        app, cookie, _ = await enter(7980, TOKEN)
        others = [await enter(7981, TOKEN), await enter(7980, "пароль, и другой")]
        jar = "; ".join([cookie, *(each for _, each, _ in others), "other=1"])
        for each, *_ in [(app,), *others]:
            assert (await ask(each, "/members", headers=there | {"cookie": jar}))[0] == 200
        # A cookie value that is valid for another port, under this port's cookie name.
        forged = cookie.partition("=")[0] + "=" + others[0][1].partition("=")[2]
        assert (await ask(app, "/members", headers=there | {"cookie": forged}))[0] == 401
        # The redirect is relative, because a proxy may serve the page under a path prefix.
        assert (await enter(7980, TOKEN, "/explain"))[2] == "./explain?name=b+c"


def stream_request(query=""):
    return {"type": "http", "method": "GET", "path": "/stream", "query_string": query.encode()}


@pytest.mark.long
async def test_the_event_stream_sends_member_events_and_state_changes(gossip_network):
    async with gossip_network.clusters("a", "b") as (a, b):
        stream = _StreamEndpoint(a)
        sender, receiver = trio.open_memory_channel(100)
        gone = trio.Event()

        async def send(message):
            await sender.send(message)

        async def receive():
            await gone.wait()
            return {"type": "http.disconnect"}

        async def until(text):
            async for message in receiver:
                if text in message.get("body", b""):
                    return

        async with trio.open_nursery() as nursery:
            nursery.start_soon(stream, stream_request(), receive, send)
            headers = dict((await receiver.receive())["headers"])
            assert headers[b"x-accel-buffering"] == b"no"  # otherwise nginx buffers the stream
            b.shared.set("leader", b"b")
            await until(b'"state_changed", "plane": "shared"')
            b.update_tags({"role": "idle"})
            await until(b'"member_updated"')
            await until(b": still here")
            stream._clients = STREAMS_MAX
            nursery.start_soon(stream, stream_request(), receive, send)
            await until(b"too many stream clients")
            stream._clients = 1
            gone.set()
        assert stream._clients == 0


@pytest.mark.long
@pytest.mark.parametrize("plane", ["state", "shared"])
async def test_the_event_stream_reports_a_binary_value_and_its_removal(gossip_network, plane):
    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        sender, receiver = trio.open_memory_channel(100)

        async def next_value():
            record = json.loads((await receiver.receive())["body"].removeprefix(b"data: "))
            return {name: field for name, field in record.items() if name.startswith("value")}

        nursery.start_soon(Site(a, "").app, stream_request(), trio.sleep_forever, sender.send)
        await receiver.receive()  # the headers
        keys = getattr(b, plane)
        keys.set("blob", b"\xff")
        assert await next_value() == {"value": "\\xff", "value_base64": "/w=="}
        keys.delete("blob")
        assert await next_value() == {"value": None}
        keys.set("blob", b"")
        assert await next_value() == {"value": ""}
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_the_event_stream_sends_many_keys_in_few_writes_of_bounded_size(gossip_network):
    async with gossip_network.clusters("a") as (a,), trio.open_nursery() as nursery:
        keys = [f"key-{number:02}" for number in range(50)]
        for key in keys:
            a.shared.set(key, b"x" * 1000)
        sender, receiver = trio.open_memory_channel(100)
        nursery.start_soon(Site(a, "").app, stream_request(), trio.sleep_forever, sender.send)
        await gossip_network.run_for(1)
        sender.close()
        _, *writes = [message.get("body") async for message in receiver]
        assert 1 < len(writes) < 5
        _, *records = b"".join(writes).split(b"data: ")
        assert [json.loads(record)["key"] for record in records] == keys
        nursery.cancel_scope.cancel()


@pytest.mark.long
@pytest.mark.parametrize("query", ["", "readable=1"])
async def test_events_keep_the_marks_of_unset_fields_unless_they_are_for_people(
    gossip_network, query
):
    marked = b"{}" + to_white_space('[0,{"percent":1}]')
    expected = "{}" if query else marked.decode()
    async with gossip_network.clusters("a", "b") as (a, b), trio.open_nursery() as nursery:
        site = Site(a, "")
        sender, receiver = trio.open_memory_channel(100)

        async def next_record():
            return json.loads((await receiver.receive())["body"].removeprefix(b"data: "))

        nursery.start_soon(site.keep_events)
        nursery.start_soon(site.app, stream_request(query), trio.sleep_forever, sender.send)
        await receiver.receive()  # the headers
        b.shared.set("flag", marked)
        assert (await next_record())["value"] == expected
        with a.events():
            await b.send_reliable("a", marked)
        assert (await next_record())["payload"] == expected
        events = json.loads((await ask(site.app, f"/events?{query}"))[2])["events"]
        assert events[-1]["payload"] == expected
        items = json.loads((await ask(site.app, "/shared"))[2])["items"]
        assert items[0]["value"] == marked.decode()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("address", "text"),
    [
        ("0.0.0.0:0", "set TRIO_GOSSIP_HTTP_TOKEN to a secret of 16 characters"),
        ("somewhere:0", "use the IP address of an interface, not a host name"),
    ],
)
def test_the_agent_rejects_a_host_name_or_a_public_address_without_a_token(address, text):
    result = run("agent", "--bind", "127.0.0.1:0", "--no-control", "--http", address)
    assert (result.exit_code, result.stderr.count("\n")) == (2, 1)
    assert text in result.stderr


@pytest.mark.parametrize("form", ['"{}"', "\ufeff'{}'\r\n", " {} "])
@pytest.mark.parametrize("token", [TOKEN, "#a$BC%DEF%${g}0123456789"])
def test_the_token_is_cleaned_like_any_variable(monkeypatch, form, token):
    monkeypatch.setenv("TRIO_GOSSIP_HTTP_TOKEN", form.format(token))
    assert Web(Address("::", 0))._token.text == token


@pytest.mark.parametrize("text", ["${TRIO_GOSSIP_HTTP_TOKEN}", "$(cat http-token)", f"{TOKEN} # a"])
def test_a_token_that_is_clearly_a_mistake_is_refused_without_being_shown(monkeypatch, text):
    monkeypatch.setenv("TRIO_GOSSIP_HTTP_TOKEN", text)
    with pytest.raises(ValueError, match="TRIO_GOSSIP_HTTP_TOKEN: the value has a") as caught:
        Web(Address("::", 0))
    assert TOKEN not in str(caught.value)


@pytest.mark.sockets
def test_the_ipv6_wildcard_address_listens_on_both_families(monkeypatch):
    monkeypatch.setenv("TRIO_GOSSIP_HTTP_TOKEN", TOKEN)
    web = Web(Address("::", 0))
    web.listen()
    hosts = ["127.0.0.1", "::1"] if HAS_IPV6 else ["127.0.0.1"]
    with web._listening as listening:
        for host in hosts:
            socket.create_connection((host, listening.getsockname()[1])).close()


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_shows_joins_failures_and_agent_outages(browser):
    hostile = "<img src=x onerror=alert(1)>"
    async with agent("a", "--no-control", "--http", "127.0.0.1:0", "--cluster", "shop") as (a, at):
        page = json.loads(a.lines[0])["http"]
        await trio.to_thread.run_sync(browser.visit, with_token(page))

        async def shown(text, selector="main"):
            return await trio.to_thread.run_sync(shows, browser, text, selector)

        await shown("live", "#link")
        options = ("--no-control", "--cluster", "shop", "--join", at)
        async with agent("b", "--tag", f"role={hostile}", *options) as (b, _):
            await shown(f"role={hostile}")
            assert browser.value("document.images.length") == 0
            b.process.kill()
            await shown("b failed", "#events")
            assert "1" in browser.value("document.querySelector('#counts .failed b').innerText")
        assert browser.problems == []
        browser.value("wait = setTimeout, setTimeout = (action) => wait(action, 50), 0")
        a.process.kill()
        await shown("The member has not responded", "#gone")
        assert browser.value("document.body.className") == "stale"
    # A proxy responds instead of the agent. A browser does not reconnect by itself after that.
    port = int(page.strip("/").rpartition(":")[2])
    async with (await trio.open_tcp_listeners(port, host="127.0.0.1"))[0] as proxy:
        with trio.fail_after(PATIENCE):
            while True:
                async with await proxy.accept() as connection:
                    request = await connection.receive_some()
                    await connection.send_all(
                        b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n"
                    )
                if b"GET /stream" in request:
                    break
    async with agent("a", "--no-control", "--http", f"127.0.0.1:{port}"):
        await shown("live", "#link")


@pytest.mark.long
@pytest.mark.sockets
async def test_the_page_shows_left_members_tag_filters_and_isolation(browser, monkeypatch):
    pod = "payments-checkout-service-production-eu-west-1-7d9f8b6c5d-"
    network = MemoryNetwork()

    async def value(script):
        return await trio.to_thread.run_sync(browser.value, script)

    async def shown(text, selector="main"):
        await trio.to_thread.run_sync(shows, browser, text, selector)

    async with trio.open_nursery() as nursery:
        members = []
        for name, zone in zip("abc", ("x", "x", "xy"), strict=True):
            soon = {"reap_time": 0.0, "gossip_to_dead_time": 0.0}
            config = Config.local(name=pod + name, tags={"zone": zone}, **soon)
            members.append(await nursery.start(serve_cluster, config, network.transport(name)))
            await members[-1].join([members[0].local.address])
        await members[2].leave()
        async with serve_page(members[0], "127.0.0.1:0") as page:
            await trio.to_thread.run_sync(browser.visit, with_token(page))
            await shown("left since ", "#rows")
            await shown("it left gracefully", "#rows")
            names = "[...document.querySelectorAll('td:first-child button')].map(b => b.innerText)"
            await shown(CURRENT, "#rows .alive td:nth-child(5)")
            assert await value(names) == [f"payments-…1-7d9f8b6c5d-{each}" for each in "abc"]
            for count, is_whole in ((8, True), (40, False)):
                given = [f"ip-10-0-1-23-48213-a1b2{each:02}" for each in range(count)]
                fitted = f"fitLabels(find('ring').getContext('2d'), {given}, 400).labels"
                labels = ["".join(lines) for lines in await value(f"[...{fitted}.values()]")]
                assert (labels == given) == is_whole
                assert len(set(labels)) == count
            await value("document.querySelector('.alive .tag').click()")
            assert len(await value(names)) == 2, "the filter zone=x must not match zone=xy"
            await value(
                "find('group').value = 'zone'; find('group').dispatchEvent(new Event('change'))"
            )
            await shown("zone=x: 2 of 2 active", "#rows")
            monkeypatch.setattr("trio_gossip.engine._turn.health.LocalFaultGuard.isolated", True)
            driver_of(members[0]).publish(ContactLost())
            await shown("is cut off: no member responds", "#trouble")
            await shown("cut off", "#link")
        nursery.cancel_scope.cancel()
    assert browser.problems == []
