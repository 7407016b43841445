"""The setting ``quorum`` reaches a member from each place in which a program can give it."""

import pytest
import trio

from trio_gossip import Config, ConfigError, open_member, start_member
from trio_gossip.contrib._member import ProcessMember

VARIABLE = "TRIO_GOSSIP_QUORUM"
ON_LOOPBACK = {"bind": "127.0.0.1:0", "profile": "local", "leave_linger": 0.0}


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "hosts"), [("a", ("a",)), (" a , b,c, ", ("a", "b", "c")), ("", ()), ('""', ())]
)
async def test_the_variable_gives_the_hosts(gossip_network, monkeypatch, text, hosts):
    monkeypatch.setenv(VARIABLE, text)

    async def program(name):
        async with open_member(name, env=True):
            await trio.sleep_forever()

    async with gossip_network.programs(program, "a") as (a,):
        assert a.config.quorum == hosts


async def test_an_invalid_variable_is_named(gossip_network, monkeypatch):
    monkeypatch.setenv(VARIABLE, "a:7946")
    with pytest.raises(ConfigError, match=f"{VARIABLE}: 'a:7946' has a port"):
        async with open_member("a", env=True, **ON_LOOPBACK):
            pass


@pytest.mark.parametrize(
    ("arguments", "hosts", "is_overruled"),
    [
        ({"quorum": "b, a"}, ("b", "a"), False),
        ({"quorum": ["a"]}, ("a",), True),
        ({"quorum": ""}, (), True),
        ({"config": Config(name="a", quorum=["a"])}, ("a",), True),
        ({"config": Config(name="a")}, ("a", "b"), False),
    ],
)
async def test_an_argument_overrules_the_variable_with_a_warning(
    gossip_network, monkeypatch, caplog, arguments, hosts, is_overruled
):
    monkeypatch.setenv(VARIABLE, "a,b")

    async def program(name):
        async with open_member(name, env=True, **arguments):
            await trio.sleep_forever()

    async with gossip_network.programs(program, "a") as (a,):
        assert a.config.quorum == hosts
    assert (f"{VARIABLE} is ignored" in caplog.text) == is_overruled


@pytest.mark.long
async def test_a_quorum_works_with_the_detector_of_memberlist(gossip_network):
    settings = {"quorum": "a b c", "detector": "memberlist"}
    async with gossip_network.clusters("a", "b", "c", **settings) as members:
        await gossip_network.run_for(5)
        assert [member.is_ready for member in members] == [True, True, True]
        gossip_network.isolate("c")
        await gossip_network.run_for(5)
        assert [member.is_ready for member in members] == [True, True, False]


@pytest.mark.long
@pytest.mark.sockets
def test_start_member_takes_a_quorum():
    with start_member("a", quorum="127.0.0.1", **ON_LOOPBACK) as member:
        member.wait_ready()
        assert member.config.quorum == ("127.0.0.1",)


@pytest.mark.long
@pytest.mark.sockets
def test_an_adapter_passes_a_quorum_to_its_member():
    adapter = ProcessMember({"name": "a", "quorum": ["127.0.0.1"], **ON_LOOPBACK})
    try:
        assert adapter.start().cluster.config.quorum == ("127.0.0.1",)
    finally:
        adapter.close()


@pytest.mark.parametrize("text", ["true", "Off", "none", "2", "10.0.0.0/24", "fd00::/64"])
async def test_a_switch_a_count_or_a_subnet_is_refused_with_what_to_list(
    gossip_network, monkeypatch, text
):
    monkeypatch.setenv(VARIABLE, text)
    with pytest.raises(ConfigError, match="list the name or address of each machine"):
        async with open_member("a", env=True, **ON_LOOPBACK):
            pass
