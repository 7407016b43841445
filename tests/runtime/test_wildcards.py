"""A topic, room, prefix or tag that ends in ``*`` is taken literally, and gets one warning."""

import pytest

from trio_gossip import start_member
from trio_gossip._util.warn_once import WARNINGS_MAX

USES = {
    "subscribe": lambda cluster, name: cluster.subscribe("other", name),
    "add": lambda cluster, name: cluster.subscribe("other").add(name),
    "state.items": lambda cluster, name: cluster.state.items(name),
    "state.changes": lambda cluster, name: cluster.state.changes(name),
    "shared.items": lambda cluster, name: cluster.shared.items(name),
    "shared.changes": lambda cluster, name: cluster.shared.changes(name),
    "presence.list": lambda cluster, name: cluster.presence.list(name),
    "presence.changes": lambda cluster, name: cluster.presence.changes(name),
}


def warnings_in(caplog):
    return [text for text in caplog.messages if "not a wildcard" in text]


@pytest.mark.parametrize("use", USES)
async def test_only_a_final_star_gets_a_warning_and_only_once(use, gossip_network, caplog):
    async with gossip_network.clusters("a") as (a,):
        for name in ("user/", "user/*", "2*3", "user/*"):
            USES[use](a, name)
    [text] = warnings_in(caplog)
    assert "'user/*'" in text


@pytest.mark.sockets
def test_calls_from_another_thread_get_the_warning(caplog):
    with start_member("a", "127.0.0.1:0", leave_linger=0.0) as a:
        for name, use in [*USES.items()] * 2:
            use(a, f"{name}*")
    assert len(warnings_in(caplog)) == len(USES)


async def test_a_star_still_matches_itself(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        with a.subscribe("x*") as messages:
            for name in ("x1", "x*"):
                a.shared.set(name, b"")
                a.publish(name, b"")
            assert (await anext(messages)).topic == "x*"
        assert [item.key for item in a.shared.items("x*")] == ["x*"]


async def test_generated_names_do_not_flood_the_log(gossip_network, caplog):
    async with gossip_network.clusters("a") as (a,):
        for number in range(2 * WARNINGS_MAX):
            a.shared.items(f"user/{number}/*")
    assert len(warnings_in(caplog)) == WARNINGS_MAX


@pytest.mark.long
@pytest.mark.parametrize("method", ["ask_all", "ask_all_json"])
@pytest.mark.parametrize(
    ("tag", "reached", "warnings"),
    [("", [], 1), ("*", [], 1), ("role=*", [], 1), ("role", [], 0), ({}, ["a", "b"], 0)],
)
async def test_a_wrong_guess_at_every_member_gets_one_warning(
    gossip_network, caplog, method, tag, reached, warnings
):
    async def stop(_):
        return b"true"

    async with gossip_network.clusters("a", "b") as (a, b):
        for member in (a, b):
            member.answers("stop")(stop)
        for _ in range(2):
            async with getattr(a, method)(tag, "stop") as replies:
                assert sorted([name async for name, _ in replies]) == reached
    assert len(warnings_in(caplog)) == warnings
    assert all("pass {} to ask every member" in text for text in warnings_in(caplog))


@pytest.mark.sockets
def test_a_wrong_guess_at_every_member_from_another_thread_gets_the_warning(caplog):
    with start_member("a", "127.0.0.1:0", leave_linger=0.0) as a:
        for ask_all, tag in ((a.ask_all, ""), (a.ask_all_json, "*")):
            with ask_all(tag, "stop") as replies:
                assert list(replies) == []
    assert len(warnings_in(caplog)) == 2
