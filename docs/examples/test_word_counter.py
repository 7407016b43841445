import trio
from word_counter import main


async def test_no_text_is_lost_when_a_worker_crashes(gossip_network):
    counts = []

    async def count(client, text):
        words = await client.ask_any_json("role=counter", "count", text, again=True, timeout=60)
        counts.append(words)

    async with (
        gossip_network.programs(main, "worker-1", "worker-2"),
        gossip_network.cluster("client", join="worker-1") as client,
    ):
        await gossip_network.wait_agreed()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(count, client, "one")
            nursery.start_soon(count, client, "one two")
            await trio.sleep(5)  # each worker is halfway through a text
            await gossip_network.crash("worker-2")

    assert sorted(counts) == [1, 2]
