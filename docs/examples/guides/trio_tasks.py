import trio

from trio_gossip import open_member


async def follow_orders(cluster, received, *, task_status=trio.TASK_STATUS_IGNORED):
    with cluster.subscribe("orders") as messages:  # a plain `with`: subscribing does not wait
        task_status.started()
        async for message in messages:
            print("order from", message.sender, message.json())
            received.set()


async def main():
    async with (
        open_member("shop", "127.0.0.1:0") as shop,
        open_member("packer", "127.0.0.1:0", join=[shop.local.address]) as packer,
        trio.open_nursery() as nursery,  # inside the members' blocks, so its tasks end first
    ):
        received = trio.Event()
        await nursery.start(follow_orders, packer, received)
        shop.publish_json("orders", {"item": "tea"})
        await received.wait()
        nursery.cancel_scope.cancel()


trio.run(main)
