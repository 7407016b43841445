"""A member warns if its name was probably meant as the address to listen on."""

from functools import wraps

import pytest
import trio

from trio_gossip import open_member
from trio_gossip._bootstrap.resolution import with_resolved_arguments
from trio_gossip_transports import open_socket_transport

ADDRESS = "127.0.0.1:7946"
WARNING = "is this member's name, not its address"


@with_resolved_arguments
@wraps(open_member)
def resolved(**arguments):
    """Return what ``open_member`` would get. A real member would listen on all interfaces."""
    return arguments


@pytest.mark.parametrize("name", [ADDRESS, "0.0.0.0:0", "[::1]:80", "localhost:80", "web-1:7946"])
def test_an_address_without_bind_gets_a_warning_and_stays_the_name(name, caplog):
    assert resolved(name) == {"name": name, "env": False}
    [record] = caplog.records
    assert record.levelname == "WARNING"
    assert WARNING in record.message
    assert f"bind={name!r}" in record.message


@pytest.mark.parametrize("name", [None, "a", "7946", "worker:1", "{host}:{pid}", "10.0.0.1"])
def test_an_ordinary_name_gets_no_warning(name, caplog):
    resolved(name)
    assert caplog.messages == []


@pytest.mark.parametrize("given", [{"bind": "0.0.0.0"}, {"transport": open_socket_transport}])
def test_a_program_that_says_where_to_listen_gets_no_warning(given, caplog):
    resolved(ADDRESS, **given)
    assert caplog.messages == []


def test_the_variable_for_bind_ends_the_warning(monkeypatch, caplog):
    resolved(ADDRESS, env=True)
    assert WARNING in caplog.text
    caplog.clear()
    monkeypatch.setenv("TRIO_GOSSIP_BIND", "127.0.0.1")
    resolved(ADDRESS, env=True)
    assert WARNING not in caplog.text


async def test_a_program_in_the_kit_gets_no_warning(gossip_network, caplog):
    async def program(_name):
        async with open_member(ADDRESS):
            await trio.sleep_forever()

    async with gossip_network.programs(program, "a"):
        assert WARNING not in caplog.text
