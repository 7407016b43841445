import asyncio
from contextlib import asynccontextmanager

from trio_gossip import AnswerError, QuestionRefusedError, open_member


@asynccontextmanager
async def run_worker(name, seed):
    async with open_member(name, "127.0.0.1:0", join=[seed], tags={"role": "worker"}) as cluster:

        @cluster.answers("upper", limit=4)
        async def upper(question):
            return question.payload.upper()

        @cluster.answers_json("add")
        async def add(numbers):
            return {"sum": sum(numbers)}

        yield


async def main():
    async with (
        open_member("web", "127.0.0.1:0") as web,
        run_worker("worker-1", web.local.address),
        run_worker("worker-2", web.local.address),
        asyncio.timeout(10),  # Calls have no timeout of their own.
    ):
        await web.wait_member("worker-1")
        await web.wait_member("worker-2")

        print("one member:", await web.ask("worker-1", "upper", b"hello"))
        print("least busy:", await web.ask_any_json("role=worker", "add", [1, 2]))
        async with web.ask_all("role=worker", "upper", b"hi") as replies:
            print("all:", sorted([reply async for reply in replies]))

        try:
            await web.ask_json("worker-1", "add", ["one"])
        except AnswerError as error:
            print("handler raised:", error.remote_type)

        try:
            await web.ask_any("role=mailer", "send")
        except QuestionRefusedError:
            print("refused: no member has that tag")


asyncio.run(main())
