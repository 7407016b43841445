"""Port selection for several processes on one host, none of which has an explicit port."""

import pytest
import trio

from tests.kernel import needs_ipv6
from trio_gossip import Config, JoinError, NameTakenError, open_member
from trio_gossip._model.addresses import Address
from trio_gossip_transports import Key, Keyring

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1"


@pytest.fixture
async def a(set_default_ports):
    async with open_member("a", f"{HERE}:0", cluster="shop") as a:
        set_default_ports(a.local.address.port)
        yield a


@pytest.mark.long
async def test_members_on_one_host_find_each_other_without_seeds(a):
    async with open_member("b", HERE, cluster="shop") as b:
        assert {member.name for member in b.members()} == {"a", "b"}
        with trio.fail_after(30):
            await a.wait_member("b")


@pytest.mark.long
@pytest.mark.parametrize("bind", ["0.0.0.0", pytest.param("[::]", marks=needs_ipv6)])
async def test_a_second_member_on_a_wildcard_bind_advertises_the_same_host(bind, set_default_ports):
    async with open_member("a", f"{bind}:0", cluster="shop") as a:
        set_default_ports(a.local.address.port)
        async with open_member("b", bind, cluster="shop") as b:
            assert b.local.address.host == a.local.address.host
            assert len(b.members()) == 2


async def test_another_cluster_on_the_same_host_is_not_joined(a, caplog):
    async with open_member("b", HERE, cluster="bank") as b:
        assert [member.name for member in b.members()] == ["b"]
    assert "belongs to" not in caplog.text


@pytest.mark.long
async def test_a_member_finds_its_own_cluster_among_two_on_one_host(a, set_default_ports):
    async with open_member("b", f"{HERE}:0", cluster="bank") as b:
        set_default_ports(a.local.address.port, b.local.address.port)
        async with open_member("c", HERE, cluster="bank") as c:
            assert {member.name for member in c.members()} == {"b", "c"}


@pytest.mark.long
async def test_the_member_on_the_default_port_finds_members_on_fallback_ports(a, set_default_ports):
    with trio.socket.socket() as free:
        await free.bind((HERE, 0))
        set_default_ports(free.getsockname()[1], a.local.address.port)
    async with open_member("b", HERE, cluster="shop") as b:
        assert {member.name for member in b.members()} == {"a", "b"}


@pytest.mark.long
async def test_an_encrypted_member_starts_alone_beside_an_unencrypted_one(a, caplog):
    keyring = Keyring([Key.generate()])
    async with open_member("b", HERE, cluster="shop", keyring=keyring, start_timeout=2) as b:
        assert [member.name for member in b.members()] == ["b"]
    assert "found no other member of this cluster on this host" in caplog.text


async def test_an_unrelated_server_on_the_default_port_is_not_contacted(
    set_default_ports, caplog, nursery
):
    listeners = await trio.open_tcp_listeners(0, host=HERE)
    set_default_ports(listeners[0].socket.getsockname()[1])

    async def serve(stream):
        pytest.fail("a server without the UDP port cannot be a member")

    nursery.start_soon(trio.serve_listeners, serve, listeners)
    async with open_member("b", HERE, cluster="shop") as b:
        assert b.is_ready
    assert "no search can find this member" in caplog.text


async def test_a_name_taken_on_the_same_host_raises_join_error(a):
    with pytest.raises(JoinError, match="the name a is taken") as caught:
        async with open_member("a", HERE, cluster="shop"):
            raise AssertionError("the block must not be entered")
    assert isinstance(caught.value.exceptions[0], NameTakenError)


@pytest.mark.long
async def test_rejection_by_a_seed_raises_despite_a_member_on_the_same_host(a):
    async with open_member("x", f"{HERE}:0", cluster="bank") as x:
        with pytest.raises(JoinError, match="belongs to the cluster 'bank'"):
            async with open_member("b", HERE, cluster="shop", join=[x.local.address]):
                raise AssertionError("the block must not be entered")


async def test_an_explicit_port_in_use_raises_instead_of_falling_back(a):
    port = a.local.address.port
    advertising = Config.lan(name="b", advertise=Address("192.0.2.1", port))
    for settings in ({"bind": f"{HERE}:{port}"}, {"bind": HERE, "config": advertising}):
        with pytest.raises(OSError, match="in use"):
            async with open_member("b", cluster="shop", plain=True, **settings):
                raise AssertionError("the block must not be entered")
