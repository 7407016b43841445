"""Each option takes effect through each variant of its method, on trio and through the proxies."""

from functools import partial
from types import SimpleNamespace

import attrs
import pytest

from tests.api.lone import complete, error_of, forever, on_each_loop, run_alone
from tests.drivers import driver_of
from trio_gossip import Call, CallTimeoutError, ConfigError, QuestionRefusedError, StreamCall
from trio_gossip._api import calls
from trio_gossip._runtime.jobs.runners import Runners
from trio_gossip._runtime.replicas.registry import Replicas
from trio_gossip.services._jobs.job import JobSpec

SOON = 0.001

TYPED = Call("typed", int, int)
TYPED_STREAM = StreamCall("typed stream", int, int)


def variants(a, ending):
    """Return each way to make a call, as a function of its target and its options."""
    arguments = {
        f"ask{ending}": [("bytes", b"1"), (TYPED, 1)],
        f"ask{ending}_json": [("bytes", 1)],
    }
    if ending != "_all":
        arguments[f"stream{ending}"] = [("stream", b"1"), (TYPED_STREAM, 1)]

    def call(method, name, request, target, **options):
        return getattr(a, method)(target, name, request, **options)

    return [
        partial(call, method, name, request)
        for method, pairs in arguments.items()
        for name, request in pairs
    ]


def answer_with(a, respond):
    async def generate(request):
        yield await respond(request)

    a.answers("bytes")(respond)
    a.answers(TYPED)(respond)
    a.answers("stream")(generate)
    a.answers(TYPED_STREAM)(generate)


@on_each_loop
def test_each_variant_of_a_call_has_its_timeout_wait_and_tag(loop):
    cases = [
        ("", "a", {"timeout": SOON}, CallTimeoutError),
        ("_any", "role=a", {"timeout": SOON}, CallTimeoutError),
        ("_owner", "key", {"timeout": SOON}, CallTimeoutError),
        ("_all", {}, {"timeout": SOON}, CallTimeoutError),
        ("_any", "role=nobody", {}, QuestionRefusedError),
        ("_any", "role=nobody", {"wait": True, "timeout": SOON}, CallTimeoutError),
        ("_owner", "key", {"tag": "role=nobody"}, QuestionRefusedError),
        ("_owner", "key", {"tag": "role=nobody", "wait": True, "timeout": SOON}, CallTimeoutError),
        ("_owner", "key", {"wait": "perhaps"}, ConfigError),
        ("_any", "role=a", {"prefer": "zone=nowhere", "timeout": SOON}, CallTimeoutError),
        ("_any", "role=a", {"prefer": "zone"}, ConfigError),
        ("_any", "role=nobody", {"prefer": 1, "wait": True}, TypeError),
    ]

    async def main(a):
        answer_with(a, forever)
        for ending, target, options, expected in cases:
            for call in variants(a, ending):
                assert type(await error_of(call, target, **options)) is expected, (call, options)

    run_alone(loop, main)


@on_each_loop
def test_each_variant_of_a_call_may_be_repeated_only_with_again(loop, monkeypatch):
    seen = set()

    def spy(router, *args, again, **options):
        seen.add(again)
        return router(*args, again=again, **options)

    for name in ("Balancer", "OwnerRouter"):
        monkeypatch.setattr(calls, name, partial(spy, getattr(calls, name)))

    async def main(a):  # it has no handlers, since only a failed attempt may need a router
        for call in [*variants(a, "_any"), *variants(a, "_owner")]:
            for options in ({}, {"again": True}):
                seen.clear()
                assert (await error_of(call, "role", **options)).reason == "no handler"
                assert seen == {bool(options)}, call

    run_alone(loop, main)


COMMON = {"tag": "role=a", "majority_of": 3, "voters": "voter"}
SINGLETON = COMMON | {"sticky": True}
PERIODIC = SINGLETON | {"timeout": 5, "again": True, "catch_up": 7}
JOBS = {
    "add_singleton": ((), SINGLETON),
    "run_while_owner": ((), SINGLETON),
    "add_every": ((1.5,), PERIODIC),
    "run_every": ((1.5,), PERIODIC),
    "add_cron": (("0 3 * * *",), PERIODIC),
    "run_cron": (("0 3 * * *",), PERIODIC),
    "run_once": ((), COMMON | {"attempts": 2, "timeout": 5}),
}
"""Each method's arguments between the key and the function, and a value for each option."""


@pytest.fixture
def offer(monkeypatch):
    """Provide a function that offers a job, and returns its spec instead of running it."""
    specs = []

    def add(_self, spec, _function):
        specs.append(spec)

    async def serve(_self, spec, _function):
        specs.append(spec)

    monkeypatch.setattr("trio_gossip._runtime.jobs.added.AddedJobs.add", add)
    monkeypatch.setattr(Runners, "serve", serve)

    async def offer(a, method, **options):
        schedule, _ = JOBS[method]
        await complete(getattr(a, method)("job", *schedule, forever, **options))
        return specs.pop()

    return offer


@on_each_loop
def test_each_option_of_a_job_reaches_its_spec_and_no_other_field(loop, offer):
    async def main(a):
        for method, (_, options) in JOBS.items():
            plain = await offer(a, method)
            kind = {"is_added": method.startswith("add"), "is_once": method == "run_once"}
            assert plain == JobSpec("job", schedule=plain.schedule, **kind), method

            for name, value in options.items():
                chosen = {name: value}
                if name == "voters":
                    chosen["majority_of"] = 3
                spec = await offer(a, method, **chosen)
                if name == "sticky":
                    chosen = {"is_sticky": value}
                assert spec == attrs.evolve(plain, schedule=spec.schedule, **chosen), method

        for kind in ("add", "run"):
            every = await offer(a, f"{kind}_every")
            assert every.schedule.after(0) == 1_500_000  # microseconds
            cron = await offer(a, f"{kind}_cron", tz="Europe/Berlin")
            assert cron.schedule.text == ascii("0 3 * * * Europe/Berlin")

    run_alone(loop, main)


@on_each_loop
def test_each_option_of_a_replica_is_passed_on_and_saving_without_a_store_warns(
    loop, monkeypatch, caplog
):
    starts = []

    async def start(_self, _program, seconds, *, is_required, store):
        starts.append((seconds, is_required, store))
        return SimpleNamespace(topic="words")

    monkeypatch.setattr(Replicas, "start", start)

    async def main(a):
        replicate = partial(a.replicate, "words", snapshot=bytes, merge=len)
        with monkeypatch.context() as patch:
            patch.setattr(driver_of(a).features, "store", "the store")
            await replicate()
            await replicate(save=False)
            await replicate(timeout=None, save=True)
        await replicate(timeout=5, required=False)
        assert "kept only in memory" not in caplog.text
        await replicate(save=True)

    run_alone(loop, main)
    assert starts == [
        (60, True, "the store"),
        (60, True, None),
        (None, True, "the store"),
        (5, False, None),
        (60, True, None),
    ]
    assert "kept only in memory" in caplog.text
