"""Static typing checks for the asyncio and blocking APIs.

Only `make lint` reads this file. Valid calls have the asserted types, and each invalid call is
marked as an expected error.
"""

# pyright: strict, reportUnnecessaryTypeIgnoreComment=true

from functools import partial
from typing import assert_type

from trio_gossip import (
    BlockingCluster,
    Event,
    JobHandle,
    JobStatus,
    Member,
    MemberJoined,
    Question,
    StateChange,
    Transport,
    open_member,
    start_member,
)
from trio_gossip_transports import EncryptedStatistics, SocketStatistics


def double(number: int) -> float:
    return 2.0 * number


async def answer_later(question: Question) -> bytes:
    return question.payload


def answer_text(question: Question) -> str:
    return question.sender


def use_threads() -> None:
    with start_member("a", join=["10.0.0.2"], tags={"role": "web"}) as cluster:
        assert_type(cluster, BlockingCluster)
        assert_type(cluster.members(tag="role=worker"), tuple[Member, ...])
        assert_type(cluster.within(5).wait_member("b", state="failed"), Member)
        assert_type(cluster.ask_any("role=worker", "load", again=True), bytes)
        assert_type(cluster.state.get("load", "b"), bytes | None)
        assert_type(cluster.shared.delete("load"), bool)
        assert_type(cluster.run_while_owner("job", double, 3, tag="role=web"), float)
        assert_type(cluster.add_cron("job", "@daily", double, 3, tz="Asia/Tokyo"), JobHandle)
        assert_type(cluster.add_every("job", 60, double, 3, timeout=10), JobHandle)
        assert_type(cluster.add_singleton("job", double, 3, sticky=True).remove(), None)
        assert_type(cluster.run_once("job", double, 3, attempts=3, timeout=60), None)
        assert_type(cluster.trigger_job("job", tag="role=web"), JobStatus)
        assert_type(cluster.within(5).forget_job("job"), None)
        for change in cluster.state.changes("load"):
            assert_type(change, StateChange)
        with cluster.events(limit=10) as events:
            for event in events:
                assert_type(event, Event)
                if isinstance(event, MemberJoined):
                    assert_type(event.member, Member)
        with cluster.ask_all("role=worker", "load") as replies:
            assert_type(list(replies), list[tuple[str, bytes]])

        @cluster.answers("load")
        def load(question: Question) -> bytes:
            return question.payload

        assert_type(load(Question("b", b"")), bytes)


def use_threads_wrongly(cluster: BlockingCluster) -> None:
    start_member(7946)  # type: ignore[arg-type]
    start_member("a", port=7946)  # type: ignore[call-arg]
    cluster.ping()  # type: ignore[call-arg]
    cluster.ask("b", "load", "text")  # type: ignore[call-overload]
    cluster.members(tags="role")  # type: ignore[call-arg]
    cluster.state.set("load", 3)  # type: ignore[arg-type]
    cluster.shared.get_text(3)  # type: ignore[call-overload]
    cluster.events(limit="1")  # type: ignore[arg-type]
    cluster.run_while_owner("job", double, "3")  # type: ignore[arg-type]
    cluster.add_cron("job", "@daily", double, "3")  # type: ignore[arg-type]
    cluster.add_every("job", "60", double, 3)  # type: ignore[arg-type]
    cluster.add_singleton("job", double, 3, timeout=10)  # type: ignore[call-arg]
    cluster.run_once("job", double, 3, attempts="3")  # type: ignore[arg-type]
    cluster.trigger_job()  # type: ignore[call-arg]
    cluster.answers("load")(answer_later)  # type: ignore[type-var]
    cluster.answers("load")(answer_text)  # type: ignore[type-var]
    _ = next(cluster.events()).name  # type: ignore[union-attr]


async def use_asyncio() -> None:
    async with open_member("a", join=["10.0.0.2"]) as cluster:
        assert_type(await cluster.wait_member("b"), Member)
        question = Question("b", b"")
        assert_type(cluster.add_cron("job", "@daily", answer_later, question), JobHandle)
        assert_type(cluster.add_every("job", 60, double, 3), JobHandle)
        assert_type(cluster.add_singleton("job", answer_later, question), JobHandle)
        assert_type(await cluster.run_once("job", double, 3, attempts=3), None)
        assert_type(await cluster.trigger_job("job"), JobStatus)
        assert_type(await cluster.forget_job("job", tag="role=web"), None)
        cluster.add_cron("job", "@daily", answer_later)  # type: ignore[arg-type]
        await cluster.add_every("job", 60, double, 3)  # type: ignore[misc]
        async for event in cluster.events():
            assert_type(event, Event)
        _ = cluster.wait_member("b").name  # type: ignore[attr-defined]
        cluster.answers("load")(answer_text)  # type: ignore[type-var]
        for _ in cluster.events():  # type: ignore[attr-defined]
            pass


def misspell_imports() -> None:
    import trio_gossip.testing
    import trio_gossip_transports

    _ = trio_gossip.MemberJoind  # type: ignore[attr-defined]
    _ = trio_gossip.testing.GossipNetwrk  # type: ignore[attr-defined]
    _ = trio_gossip_transports.Keyrng  # type: ignore[attr-defined]


async def open_counting(path: str) -> Transport[int]:
    raise NotImplementedError(path)


async def use_own_transport(opened: Transport[int]) -> None:
    async with open_member("a") as on_sockets:
        assert_type(on_sockets.statistics().transport, SocketStatistics | EncryptedStatistics)
    async with open_member("a", transport=partial(open_counting, "a")) as on_own:
        assert_type(on_own.statistics().transport, int | EncryptedStatistics)
    assert_type(start_member("a", transport=partial(open_counting, "a")), BlockingCluster)
    # Type checkers must reject an open transport, and an opener that needs arguments.
    start_member("a", transport=opened)  # type: ignore[arg-type]
    start_member("a", transport=open_counting)  # type: ignore[arg-type]
