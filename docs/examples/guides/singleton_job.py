import asyncio

from trio_gossip import open_member


async def send_mails(name, started):
    print(name, "starts the job")
    started.set()
    try:
        await asyncio.Future()  # Stands in for an endless loop of real work.
    finally:
        print(name, "stops the job")


async def main():
    a_started, b_started = asyncio.Event(), asyncio.Event()
    async with open_member("a", "127.0.0.1:0") as a:
        a.add_singleton("send-mails", send_mails, "a", a_started)
        await a_started.wait()

        async with open_member("b", "127.0.0.1:0", join=[a.local.address]) as b:
            b.add_singleton("send-mails", send_mails, "b", b_started)  # b is the standby.

            print("a leaves")
            await a.leave()
            await b_started.wait()


asyncio.run(main())
