"""Handlers and jobs that use Django's cache. The argument is the address of a Redis."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from queue import Queue

import redis
from django.conf import settings
from django.core.cache import cache, caches
from django.core.cache.backends.redis import RedisCache
from django.test import override_settings

from trio_gossip import AnswerError, open_member, start_member

closed = Queue()


class Cache(RedisCache):
    def close(self, **_):
        closed.put(self)


def main(url):
    settings.configure(
        CACHES={
            "default": {"BACKEND": "__main__.Cache", "LOCATION": url},
            "unused": {"BACKEND": "not.installed"},
        }
    )
    server = redis.Redis.from_url(url)
    cache.set("price", 3)
    callers = caches["default"]
    asgiref_has_context = any(variable.name == "asgiref.local" for variable in copy_context())
    used = []

    def use(_=None):
        assert cache.get("price") == 3
        used.append((threading.current_thread(), caches["default"]))

    def connections():
        return server.info("stats")["total_connections_received"]

    def each_thread_has_one_client(work):
        used.clear()
        before = connections()
        work()
        threads = {thread for thread, _ in used}
        clients = {client for _, client in used}
        assert len(threads) == len(clients) == len(set(used)), (len(threads), len(clients))
        assert connections() - before <= len(threads)
        assert callers not in clients
        assert caches["default"] is callers

    def calls():
        for _ in range(300):
            member.ask("a", "use")

    def calls_at_once():
        together = threading.Barrier(4)

        @member.answers("together")
        def handler(_):
            use()
            together.wait(30)

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(member.ask, ["a"] * 4, ["together"] * 4))

    def failing_streams():
        @member.answers("items")
        def items(_):
            yield b""
            use()
            raise ValueError

        for _ in range(10):
            with member.stream("a", "items") as stream, suppress(AnswerError):
                list(stream)
        assert len(used) == 10

    def added_jobs():
        ran = Queue()
        for number in range(10):
            member.add_singleton(f"job {number}", lambda: ran.put(use()))
            ran.get(timeout=30)

    async def jobs_on_asyncio():
        async with open_member("b", "127.0.0.1:0") as cluster:
            for number in range(10):
                await cluster.run_once(str(number), use, attempts=1)

    with start_member("a", "127.0.0.1:0") as member:
        member.answers("use")(use)
        for work in (calls, calls_at_once, failing_streams, added_jobs):
            each_thread_has_one_client(work)
        each_thread_has_one_client(lambda: asyncio.run(jobs_on_asyncio()))

        member.run_once("in the calling thread", use, attempts=1)
        assert used[-1][1] is callers

        if asgiref_has_context:  # trio ends a worker thread after ten idle seconds
            member.ask("a", "use")
            while (client := closed.get(timeout=60)) is not used[-1][1]:
                assert client is not callers

        with override_settings(CACHES={"default": {"BACKEND": "__main__.Cache", "LOCATION": url}}):
            callers = caches["default"]
            each_thread_has_one_client(calls)


if __name__ == "__main__":
    main(sys.argv[1])
