import trio

from trio_gossip import open_member


async def worker(_name):
    async with open_member(cluster="shop", join=["10.0.0.1", "10.0.0.2"]):
        await trio.sleep_forever()


async def test_a_new_host_waits_for_the_flags(gossip_network):
    async with gossip_network.programs(worker, "old-1", "old-2", host="10.0.0.1") as (old, _):
        old.shared.set_json("beta", True)
        gossip_network.add_host("10.0.0.2")
        gossip_network.firewall(source="10.0.0.2").end_after(6)
        async with gossip_network.programs(worker, "new-1", host="10.0.0.2") as (new,):
            assert new.shared.get_json("beta") is True
