import asyncio

from trio_gossip import open_member


async def main():
    started = asyncio.Event()
    async with open_member("web", "127.0.0.1:0") as web:
        options = {"join": [web.local.address], "tags": {"role": "worker"}}
        async with open_member("new", "127.0.0.1:0", **options) as new:

            @new.answers("render")
            async def render_v2(_question):
                return b"rendered by version 2"

            async with open_member("old", "127.0.0.1:0", **options) as old:

                @old.answers("render")
                async def render_v1(_question):
                    started.set()
                    await asyncio.sleep(0.3)  # Stands in for slow work.
                    old.shared.set_text("last-render", "old")
                    return b"rendered by version 1"

                await web.wait_member("old")
                in_flight = asyncio.create_task(web.ask("old", "render", timeout=5))
                await started.wait()
                print("stopping the old worker in the middle of a call")

            print("call in flight:", await in_flight)
            print("its last write:", web.shared.get_text("last-render"))
            print("next call:", await web.ask_any("role=worker", "render", timeout=5))


asyncio.run(main())
