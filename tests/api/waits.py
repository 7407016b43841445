"""Every way to wait for a member, with arguments that make it wait for as long as it can.

The member is called "a". Its peer "b" has the tag ``role=b``, and never ends a call of "forever".
"""

import inspect
import re
from contextlib import AsyncExitStack

import trio_gossip
from trio_gossip import Replies, Transport
from trio_gossip_transports import Key

KEY = Key.generate()
SILENT_SEED = "127.0.0.1:1"


def never_runs():
    raise AssertionError("no member has the tag of this job")


WAITS = {
    "Cluster.ask": lambda a: a.ask("b", "forever"),
    "Cluster.ask_all": lambda a: a.ask_all("role=b", "forever"),
    "Cluster.ask_all_json": lambda a: a.ask_all_json("role=b", "forever"),
    "Cluster.ask_any": lambda a: a.ask_any("role=nobody", "forever", wait=True),
    "Cluster.ask_any_json": lambda a: a.ask_any_json("role=b", "forever"),
    "Cluster.ask_json": lambda a: a.ask_json("b", "forever", timeout=200),
    "Cluster.ask_owner": lambda a: a.ask_owner("key", "forever", tag="role=b"),
    "Cluster.ask_owner_json": lambda a: a.ask_owner_json("key", "forever", tag="role=b"),
    "Cluster.backup": lambda a: a.backup("unused.db"),
    "Cluster.confirm": lambda a: a.confirm(timeout=200),
    "Cluster.events": lambda a: a.events(),
    "Cluster.flush_topics": lambda a: a.flush_topics(),
    "Cluster.forget": lambda a: a.forget("nobody"),
    "Cluster.forget_job": lambda a: a.forget_job("report"),
    "Cluster.join": lambda a: a.join([SILENT_SEED]),
    "Cluster.leave": lambda a: a.leave(),
    "Cluster.ping": lambda a: a.ping("b"),
    "Cluster.reload_certificates": lambda a: a.reload_certificates(),
    "Cluster.replicate": lambda a: a.replicate("words", snapshot=bytes, merge=len, timeout=None),
    "Cluster.run_cron": lambda a: a.run_cron("cron", "0 3 * * *", never_runs, tag="role=nobody"),
    "Cluster.run_every": lambda a: a.run_every("every", 60, never_runs, tag="role=nobody"),
    "Cluster.run_once": lambda a: a.run_once("once", never_runs, tag="role=nobody"),
    "Cluster.run_while_owner": lambda a: a.run_while_owner("own", never_runs, tag="role=nobody"),
    "Cluster.send_reliable": lambda a: a.send_reliable("b", b"message"),
    "Cluster.stream": lambda a: a.stream("b", "endless"),
    "Cluster.stream_any": lambda a: a.stream_any("role=b", "endless"),
    "Cluster.stream_owner": lambda a: a.stream_owner("key", "endless", tag="role=b"),
    "Cluster.subscribe": lambda a: a.subscribe("topic"),
    "Cluster.trigger_job": lambda a: a.trigger_job("report"),
    "Cluster.wait_member": lambda a: a.wait_member("nobody"),
    "Cluster.wait_ready": lambda a: a.wait_ready(),
    "ClusterKeys.install": lambda a: a.keys.install(KEY),
    "ClusterKeys.list": lambda a: a.keys.list(),
    "ClusterKeys.remove": lambda a: a.keys.remove(KEY),
    "ClusterKeys.use": lambda a: a.keys.use(KEY),
    "ClusterPresence.changes": lambda a: a.presence.changes("room"),
    "ClusterShared.changes": lambda a: a.shared.changes(),
    "ClusterState.changes": lambda a: a.state.changes(),
    "ExpiringMap.changes": lambda a: a.expiring("map", ttl=60).changes(),
    "ExpiringMap.flush": lambda a: a.expiring("map", ttl=60).flush(timeout=200),
}

RETURN_AT_ONCE = {"answers", "get_json", "items", "json"}
"""The methods whose result is annotated as ``Any``, but cannot be waited for."""


def list_public_waits():
    """Return the names of all public methods that are async, or return an async iterator."""
    exported = [getattr(trio_gossip, name) for name in trio_gossip.__all__]
    classes = [value for value in exported if inspect.isclass(value)]
    iterators = {kind.__name__ for kind in classes if hasattr(kind, "__anext__")}

    def is_wait(method):
        if inspect.iscoroutinefunction(method):
            return True
        result = str(method.__annotations__.get("return"))
        if result == "Any":  # as for an overloaded method, which may well return an iterator
            return method.__name__ not in RETURN_AT_ONCE
        return "Async" in result or not iterators.isdisjoint(re.findall(r"\w+", result))

    names = set()
    for kind in classes:
        # A transport is no member, and only `ask_all` itself calls the async method of `Replies`.
        if issubclass(kind, Transport | Replies):
            continue
        for name, method in inspect.getmembers(kind, inspect.isfunction):
            if not name.startswith("_") and is_wait(method):
                names.add(f"{kind.__name__.removeprefix('Blocking')}.{name}")
    return names


async def wait_in_task(name, member):
    """Make one of the calls on trio or asyncio, and read an iterator to its end."""
    result = WAITS[name](member)
    if inspect.isawaitable(result):
        await result
        return
    async with AsyncExitStack() as stack:
        if hasattr(result, "__aenter__"):
            result = await stack.enter_async_context(result)
        async for _ in result:
            pass


def wait_in_thread(name, member):
    """Make one of the calls on a blocking member, and read an iterator to its end."""
    result = WAITS[name](member)
    if hasattr(result, "__enter__"):
        with result as items:
            for _ in items:
                pass


def write_unconfirmed(member):
    """Give the member's flushes something to wait for."""
    member.publish("topic", b"message")
    member.expiring("map", ttl=60).set("key", b"value")
