"""The entries under ``Raises`` in the API's docstrings, on trio and through the proxies."""

import math

import pytest
from trio.testing import wait_all_tasks_blocked

from tests.api.lone import KEY, complete, error_of, forever, on_each_loop, run_alone
from trio_gossip import (
    AnswerError,
    ClusterStoppedError,
    ConfigError,
    JobFailedError,
    LocalProtocolError,
    MemberGoneError,
    QuestionRefusedError,
)

KIB = 1024
MIB = 1024 * KIB
MESSAGE_BYTES_MAX = 2 * MIB
DAILY = "0 3 * * *"


async def echo(question):
    return question.payload


async def repeat(question):
    yield question.payload


async def broken(*_):
    raise ValueError("broken")


def text(size):
    """Return a string of ``size`` bytes in UTF-8, which has fewer characters than bytes."""
    return "é" + "x" * (size - 2)


def sessions(a):
    return a.expiring("sessions", ttl=60)


def replicate(a, name="words", **options):
    return a.replicate(name, snapshot=bytes, merge=len, **options)


async def publish_delta(a, size):
    replica = await replicate(a, f"delta of {size}")
    replica.publish(bytes(size))


async def find_unexpected(a, calls, kind, message=""):
    """Return the outcome of each call that does not raise ``kind`` with ``message``."""
    errors = {name: await error_of(call, a) for name, call in calls.items()}
    return {
        name: error
        for name, error in errors.items()
        if not (isinstance(error, kind) and message in str(error))
    }


LIMITS = {
    "metadata": (512, lambda a, size: a.update_meta(bytes(size))),
    "broadcast": (64 * KIB, lambda a, size: a.broadcast(bytes(size))),
    "request": (MESSAGE_BYTES_MAX, lambda a, size: a.ask("a", "ignore", bytes(size))),
    "state key": (256, lambda a, size: a.state.set(text(size), b"")),
    "state value": (64 * KIB, lambda a, size: a.state.set("key", bytes(size))),
    "shared key": (256, lambda a, size: a.shared.set(text(size), b"")),
    "shared text": (64 * KIB, lambda a, size: a.shared.set_text("key", text(size))),
    "map name": (64, lambda a, size: a.expiring(text(size), ttl=60)),
    "expiring value": (MIB, lambda a, size: sessions(a).set("key", bytes(size))),
    "ttl": (60, lambda a, ttl: sessions(a).set("key", b"", ttl=ttl)),
    "ttl of text": (60, lambda a, ttl: sessions(a).set_text("key", "", ttl=ttl)),
    "ttl of JSON": (60, lambda a, ttl: sessions(a).set_json("key", 0, ttl=ttl)),
    "room": (255, lambda a, size: a.presence.enter(text(size), "who")),
    "who": (255, lambda a, size: a.presence.enter("room", text(size))),
    "presence value": (KIB, lambda a, size: a.presence.enter("room", "who", bytes(size))),
    "published topic": (255, lambda a, size: a.publish(text(size), b"")),
    "subscribed topic": (255, lambda a, size: a.subscribe(text(size))),
    "topic message": (MIB, lambda a, size: a.publish("topic", bytes(size))),
    "replica name": (230, lambda a, size: replicate(a, text(size))),
    "delta": (MIB, publish_delta),
}


@on_each_loop
def test_each_documented_limit_is_allowed_and_one_more_is_refused(loop):
    async def main(a):
        @a.answers("ignore")
        async def ignore(_):
            pass

        for name, (limit, call) in LIMITS.items():
            assert await error_of(call, a, limit) is None, name
            assert type(await error_of(call, a, limit + 1)) is LocalProtocolError, name

    run_alone(loop, main, message_bytes_max=MESSAGE_BYTES_MAX)


MISTAKES = {
    (LocalProtocolError, ""): {
        "a second handler": lambda a: a.answers("echo")(echo),
        "a seed that cannot be parsed": lambda a: a.join(["127.0.0.1:port"]),
        "tags that are too long": lambda a: a.update_tags({"long": "x" * 512}),
        "an empty key": lambda a: a.state.set("", b""),
        "an empty map name": lambda a: a.expiring("", ttl=60),
        "an empty room": lambda a: a.presence.enter("", "who"),
        "an empty who": lambda a: a.presence.enter("room", ""),
        "an empty topic": lambda a: a.publish("", b""),
        "an unprintable topic": lambda a: a.subscribe("line\n"),
        "an unprintable replica": lambda a: replicate(a, "line\n"),
        "a replica in use": replicate,
        "a ttl of zero": lambda a: a.expiring("other", ttl=0),
        "an endless ttl": lambda a: a.expiring("other", ttl=math.inf),
        "a shorter ttl for an open map": lambda a: a.expiring("sessions", ttl=59),
        "a longer ttl for an open map": lambda a: a.expiring("sessions", ttl=61),
        "a period below a millisecond": lambda a: a.add_every("job", 0.0009, forever),
        "a period over ten years": lambda a: a.add_every("job", 3700 * 86400, forever),
        "a timeout of zero": lambda a: a.add_every("job", 60, forever, timeout=0),
        "a timeout of NaN": lambda a: a.add_every("job", 60, forever, timeout=math.nan),
        "a negative catch_up": lambda a: a.add_cron("job", DAILY, forever, catch_up=-1),
        "a catch_up of NaN": lambda a: a.add_cron("job", DAILY, forever, catch_up=math.nan),
        "a step beyond its field": lambda a: a.add_cron("job", "*/90 * * * *", forever),
        "an expression without a date": lambda a: a.run_cron("job", "0 0 30 2 *", forever),
        "an unknown zone": lambda a: a.run_cron("job", DAILY, forever, tz="No/Where"),
        "no attempts": lambda a: a.run_once("job", forever, attempts=0),
        "half an attempt": lambda a: a.run_once("job", forever, attempts=1.5),
        "endless voters": lambda a: a.add_singleton("job", forever, majority_of=math.inf),
        "voters without a number": lambda a: a.add_singleton("job", forever, voters="role"),
        "a job that is added twice": lambda a: a.add_cron("daily", DAILY, forever),
        "triggering an unknown job": lambda a: a.trigger_job("unknown"),
        "triggering with another tag": lambda a: a.trigger_job("daily", tag="role"),
        "forgetting an unknown job": lambda a: a.forget_job("unknown"),
        "restoring a key that is not aside": lambda a: a.shared.restore("key"),
        "a key that is not base64": lambda a: a.keys.install("not base64!"),
        "a key id that is not hexadecimal": lambda a: a.keys.use("0123456z"),
    },
    (LocalProtocolError, "wire='serf'"): {"a name": lambda a: a.broadcast(b"", name="deploy")},
    (ConfigError, "without a store"): {"backup": lambda a: a.backup("unused.db")},
    (ConfigError, "without tls_cert"): {"reload": lambda a: a.reload_certificates()},
    (MemberGoneError, ""): {
        "send": lambda a: a.send("nobody", b""),
        "send_reliable": lambda a: a.send_reliable("nobody", b""),
        "ping": lambda a: a.ping("nobody"),
        "ask": lambda a: a.ask("nobody", "echo"),
        "stream": lambda a: a.stream("nobody", "repeat"),
    },
    (QuestionRefusedError, ""): {
        "no member matches": lambda a: a.ask_any("role=nobody", "echo"),
        "no owner matches": lambda a: a.ask_owner("key", "echo", tag="role=nobody"),
        "asking a generator": lambda a: a.ask("a", "repeat"),
        "streaming from a function": lambda a: a.stream("a", "echo"),
    },
    (AnswerError, ""): {"a handler that raises": lambda a: a.ask("a", "broken")},
    (JobFailedError, ""): {"the last attempt": lambda a: a.run_once("once", broken, attempts=1)},
    (TypeError, ""): {
        "a call": lambda a: a.ask_json("a", "echo", object()),
        "a message": lambda a: a.publish_json("topic", object()),
        "an entry": lambda a: a.presence.enter_json("room", "who", object()),
        "a key": lambda a: a.state.set_json("key", object()),
        "a broadcast's key": lambda a: a.broadcast(b"", "text"),
        "a broadcast": lambda a: a.broadcast("text"),
        "a datagram": lambda a: a.send("a", "text"),
        "a boolean ttl": lambda a: a.expiring("other", ttl=True),
        "a boolean period": lambda a: a.add_every("job", True, forever),
        "half an owner": lambda a: a.owners("key", 1.5),
    },
    (TypeError, "key must be text"): {
        "owners": lambda a: a.owners(b"key"),
        "ask_owner": lambda a: a.ask_owner(b"key", "echo"),
        "a job": lambda a: a.add_singleton(b"key", forever),
    },
}


@on_each_loop
def test_each_mistake_raises_its_documented_error_and_the_member_goes_on(loop):
    async def main(a):
        for handler in (echo, repeat, broken):
            a.answers(handler.__name__)(handler)
        a.add_cron("daily", DAILY, forever)
        sessions(a)
        await replicate(a)
        for (kind, message), calls in MISTAKES.items():
            assert await find_unexpected(a, calls, kind, message) == {}
        assert await a.ask("a", "echo", b"still here") == b"still here"

    run_alone(loop, main)


def test_a_mistake_that_time_could_cure_raises_after_a_wait():
    async def main(a):
        a.add_cron("daily", DAILY, forever)
        await wait_all_tasks_blocked()
        while_offered = {
            "a second offer": lambda a: a.run_every("daily", 60, forever),
            "another kind of job": lambda a: a.run_once("daily", forever),
            "forgetting the job": lambda a: a.forget_job("daily"),
        }
        assert await find_unexpected(a, while_offered, LocalProtocolError, "'daily'") == {}
        without_handler = {
            "ask": lambda a: a.ask("a", "unknown"),
            "ask_any": lambda a: a.ask_any("role", "unknown"),
            "ask_owner": lambda a: a.ask_owner("key", "unknown"),
        }
        assert await find_unexpected(a, without_handler, QuestionRefusedError) == {}

    run_alone("trio", main)  # only there does the wait take no real time


WRITES = {
    "update_tags": lambda a: a.update_tags({"zone": "1"}),
    "update_meta": lambda a: a.update_meta(b"meta"),
    "broadcast": lambda a: a.broadcast(b""),
    "publish": lambda a: a.publish("topic", b""),
    "presence.enter": lambda a: a.presence.enter("room", "who"),
    "state.set": lambda a: a.state.set("key", b""),
    "state.delete": lambda a: a.state.delete("key"),
    "shared.set": lambda a: a.shared.set("key", b""),
    "shared.delete": lambda a: a.shared.delete("key"),
    "expiring.set": lambda a: sessions(a).set("key", b""),
    "expiring.delete": lambda a: sessions(a).delete("key"),
    "keys.list": lambda a: a.keys.list(),
    "keys.use": lambda a: a.keys.use(KEY),
}


@on_each_loop
def test_a_member_that_has_left_refuses_each_write_until_it_joins_again(loop):
    async def main(a):
        replica = await replicate(a)
        writes = WRITES | {"replica.publish": lambda _: replica.publish(b"")}
        life = a.local.life
        await a.leave()
        assert await find_unexpected(a, writes, LocalProtocolError) == {}

        assert await a.join([]) == []
        assert a.local.life == life
        for name, write in writes.items():
            assert await error_of(write, a) is None, name

    run_alone(loop, main)


@on_each_loop
def test_a_member_that_has_stopped_refuses_each_write_and_each_job(loop):
    uses = WRITES | {
        "add_cron": lambda a: a.add_cron("job", DAILY, forever),
        "add_every": lambda a: a.add_every("job", 60, forever),
        "add_singleton": lambda a: a.add_singleton("job", forever),
        "send": lambda a: a.send("a", b""),
        "expiring.flush": lambda a: sessions(a).flush(),
        "flush_topics": lambda a: a.flush_topics(),
        "run_once": lambda a: a.run_once("job", forever),
        "wait_ready": lambda a: a.wait_ready(),
        "shared.restore": lambda a: a.shared.restore(),
    }

    async def main(a):
        sessions(a)
        await complete(WRITES["presence.enter"](a))
        return a.add_cron("daily", DAILY, forever)

    async def after_stop(a, job):
        job.remove()  # which does nothing
        assert await find_unexpected(a, uses, ClusterStoppedError) == {}

    run_alone(loop, main, after_stop)


NATIVE_ONLY = {
    "state": lambda a: a.state,
    "shared": lambda a: a.shared,
    "presence": lambda a: a.presence,
    "expiring": sessions,
    "publish": lambda a: a.publish("topic", b""),
    "subscribe": lambda a: a.subscribe("topic"),
    "flush_topics": lambda a: a.flush_topics(),
    "a generator": lambda a: a.answers("repeat")(repeat),
    "stream": lambda a: a.stream("a", "repeat"),
    "stream_any": lambda a: a.stream_any("role", "repeat"),
    "stream_owner": lambda a: a.stream_owner("key", "repeat"),
    "run_once": lambda a: a.run_once("job", forever),
    "a sticky singleton": lambda a: a.run_while_owner("job", forever, sticky=True),
    "a sticky period": lambda a: a.add_every("job", 60, forever, sticky=True),
    "again": lambda a: a.run_every("job", 60, forever, again=True),
    "catch_up": lambda a: a.add_cron("job", DAILY, forever, catch_up=0),
}
NATIVE_OR_MEMBERLIST = {"replicate": replicate}
NATIVE_OR_SERF = {
    "keys": lambda a: a.keys,
    "answers": lambda a: a.answers("echo"),
    "ask": lambda a: a.ask("nobody", "echo"),
    "ask_any": lambda a: a.ask_any("role=nobody", "echo"),
    "ask_owner": lambda a: a.ask_owner("key", "echo", tag="role=nobody"),
    "ask_all": lambda a: a.ask_all("role=nobody", "echo"),
    "a named broadcast": lambda a: a.broadcast(b"payload", name="deploy"),
}


@on_each_loop
@pytest.mark.parametrize(
    ("wire", "lacking"),
    [("memberlist", NATIVE_ONLY | NATIVE_OR_SERF), ("serf", NATIVE_ONLY | NATIVE_OR_MEMBERLIST)],
    ids=["memberlist", "serf"],
)
def test_another_wire_refuses_exactly_the_features_that_it_lacks(loop, wire, lacking):
    async def main(a):
        calls = NATIVE_ONLY | NATIVE_OR_MEMBERLIST | NATIVE_OR_SERF
        not_refused = await find_unexpected(a, calls, LocalProtocolError, "wire")
        assert not_refused.keys() == calls.keys() - lacking.keys()

        a.add_every("plain", 60, forever, timeout=30)
        a.update_tags({"zone": "1", "role": None})
        assert a.local.tags == {"zone": "1"}

    run_alone(loop, main, wire=wire)
