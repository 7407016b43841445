import trio

from trio_gossip import open_member


async def run_worker(seed, *, task_status=trio.TASK_STATUS_IGNORED):
    async with open_member("worker", "127.0.0.1:0", join=[seed]) as cluster:

        @cluster.answers_json("sleep")
        async def sleep(seconds):
            await trio.sleep(seconds)
            return "awake"

        task_status.started(cluster)
        await trio.sleep_forever()


async def main():
    async with open_member("web", "127.0.0.1:0") as web:
        async with trio.open_nursery() as nursery:
            worker = await nursery.start(run_worker, web.local.address)
            await web.wait_member(worker.local.name)
            print("short call:", await web.ask_json("worker", "sleep", 0, timeout=5))

            with trio.move_on_after(0.2) as scope:  # This cancels the remote handler too.
                await web.ask_json("worker", "sleep", 3600, timeout=5)
            print("long call cancelled:", scope.cancelled_caught)

            nursery.cancel_scope.cancel()  # The worker drains and leaves.

        await web.wait_member("worker", state="left")
        print("worker left")


trio.run(main)
