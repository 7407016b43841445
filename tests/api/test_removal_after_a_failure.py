"""A failed member blocks the removal of a key only if its process may still be running."""

import pytest
import trio

from trio_gossip import Key, KeyChangeError, Keyring, open_member

pytestmark = pytest.mark.long

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)
HOSTS = ["10.0.0.1", "10.0.0.2"]


async def worker(name):
    async with open_member(name, cluster="shop", join=HOSTS, keyring=Keyring([NEW, OLD])):
        await trio.sleep_forever()


@pytest.mark.parametrize("is_replaced", [False, True], ids=["beside another", "replaced"])
async def test_a_killed_worker_does_not_block_a_removal(gossip_network, is_replaced):
    network = gossip_network
    async with (
        network.programs(worker, "a", host=HOSTS[0]) as (a,),
        network.programs(worker, *(["b"] if is_replaced else ["b", "c"]), host=HOSTS[1]),
    ):
        await network.wait_agreed()
        await network.crash("b")
        await a.wait_member("b", state="failed")
        async with network.programs(worker, "d", host=HOSTS[1 if is_replaced else 0]):
            await network.wait_agreed()
            report = await a.keys.remove(OLD)
    assert {answer.keys for answer in report.answers.values()} == {(NEW.fingerprint,)}


async def test_a_paused_worker_beside_a_live_one_blocks_a_removal(gossip_network):
    network = gossip_network
    async with (
        network.programs(worker, "a", host=HOSTS[0]) as (a,),
        network.programs(worker, "b", "c", host=HOSTS[1]),
    ):
        await network.wait_agreed()
        with network.pause("c"):
            await a.wait_member("c", state="failed")
            with pytest.raises(KeyChangeError, match="c: it has failed"):
                await a.keys.remove(OLD)


async def test_a_closed_port_on_a_host_without_a_live_member_blocks_a_removal(gossip_network):
    """A firewall that rejects packets looks the same."""
    network = gossip_network
    async with (
        network.programs(worker, "a", "b", host=HOSTS[0]) as (a, _),
        network.programs(worker, "c", host=HOSTS[1]),
    ):
        await network.wait_agreed()
        await network.crash("c")
        await a.wait_member("c", state="failed")
        assert "process is gone" in a.explain("c")
        with pytest.raises(KeyChangeError, match="c: it has failed"):
            await a.keys.remove(OLD)
