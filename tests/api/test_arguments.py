"""Enums of text, filters and counts, as ordinary programs pass them to the public methods.

Each row of a table is a call on the member "a", on trio and on asyncio. It and its peer "b" have
the tags ``role=web`` and ``shard=3``, and the handlers "echo" and "items".
"""

import inspect
import math
from contextlib import nullcontext, suppress
from datetime import timedelta
from enum import Enum, StrEnum

import anyio
import pytest

from tests.drivers import driver_of
from trio_gossip import (
    Call,
    Config,
    LocalProtocolError,
    QuestionRefusedError,
    SharedValue,
    Topic,
    start_member,
)
from trio_gossip.services._state.records import Scope
from trio_gossip.testing import AsyncioNetwork, GossipNetwork


def str_enum(value):
    return StrEnum("Names", {"LABEL": value}).LABEL


def mixed_enum(value):
    return Enum("Names", {"LABEL": value}, type=str).LABEL


async def echo(question):
    return question.payload


async def items(_question):
    yield b"item"


async def nothing():
    pass


@pytest.fixture(params=["trio", pytest.param("asyncio", marks=pytest.mark.long)])
def play(request):
    """Return a function that makes a row's call in a new cluster, and returns its result."""

    async def main(network, row, argument):
        async with network.clusters("a", "b", tags={"role": "web", "shard": "3"}) as (a, b):
            for member in (a, b):
                member.answers("echo")(echo)
                member.answers("items")(items)
            with anyio.fail_after(60):
                result = row(a, b, argument)
                return await result if inspect.isawaitable(result) else result

    def play(row, argument):
        network = GossipNetwork(0) if request.param == "trio" else AsyncioNetwork(0)
        return network.run(main, network, row, argument)

    return play


def rows_of(table):
    return pytest.mark.parametrize("row", table.values(), ids=table.keys())


async def read_all(block):
    async with block as responses:
        return sorted([response async for response in responses])


def names_of(members):
    return [member.name for member in members]


# -- text ---------------------------------------------------------------------------------


async def register(a, b, text):
    b.answers(text("new"))(echo)
    b.answers(text("stream"))(items)
    return await a.ask("b", "new", b"1"), list(driver_of(b).features.rpc_server.by_name)


async def be_refused(a, _b, text):
    with pytest.raises(QuestionRefusedError) as caught:
        await a.ask("b", text("unknown"))
    return str(caught.value)


async def publish(a, b, text):
    with b.subscribe(text("news")) as messages:
        await anyio.sleep(1)
        a.publish(text("news"), b"1")
        a.publish(Topic(text("news"), int), 2)
        return [(await anext(messages)).payload for _ in range(2)]


async def write(a, b, text):
    a.state.set_text(text("key"), text("value"))
    a.shared.set(SharedValue(text("key"), int), 1)
    a.expiring(text("map"), ttl=60).set_text(text("key"), text("value"))
    await anyio.sleep(1)
    for scope in Scope:  # or anti-entropy would compare them again and again
        assert (
            driver_of(a).features.state.replica(scope).digest
            == driver_of(b).features.state.replica(scope).digest
        )
    expiring = b.expiring("map", ttl=60)
    return b.state.get("key", text("a")), b.shared.items(text("k")), expiring.get("key")


async def enter(a, b, text):
    with a.presence.enter(text("room"), text("ann")):
        await anyio.sleep(1)
        return b.presence.list("room")


async def send(a, b, text):
    await a.ping(text("b"))
    with b.events() as events:
        a.send(text("b"), b"1")
        await a.send_reliable(text("b"), b"2")
        return sorted([(await anext(events)).payload for _ in range(2)])


def update_tags(a, _b, text):
    a.update_tags({text("zone"): text("west")})
    return a.local.meta


TEXTS = {
    "answers": register,
    "ask": lambda a, b, text: a.ask(text("b"), text("echo"), b"1"),
    "ask_any": lambda a, b, text: a.ask_any(text("role=web"), text("echo"), b"1"),
    "ask_owner": lambda a, b, text: a.ask_owner(text("key"), text("echo"), b"1"),
    "ask_json": lambda a, b, text: a.ask_json("b", text("echo"), text("value")),
    "ask_all": lambda a, b, text: read_all(a.ask_all({"role": text("web")}, text("echo"))),
    "stream": lambda a, b, text: read_all(a.stream("b", text("items"))),
    "a refusal": be_refused,
    "Call": lambda a, b, text: Call(text("echo"), int, int),
    "Topic": lambda a, b, text: Topic(text("news/{room}"), int),
    "Config": lambda a, b, text: Config(name=text("c"), cluster=text("shop")),
    "members": lambda a, b, text: names_of(a.members(tag={text("role"): text("web")})),
    "owners": lambda a, b, text: [names_of(a.owners(text(key))) for key in "abcdefgh"],
    "update_tags": update_tags,
    "messages": send,
    "topics": publish,
    "keys": write,
    "presence": enter,
}


@pytest.mark.long
@rows_of(TEXTS)
def test_an_enum_of_text_stands_for_its_value(play, row, caplog):
    # Unlike ==, the repr tells an enum from its value, as logs, metrics and spans would.
    expected = repr(play(row, str))
    assert repr(play(row, str_enum)) == expected
    assert repr(play(row, mixed_enum)) == expected
    assert caplog.messages == []


@pytest.mark.long
@pytest.mark.sockets
def test_a_member_on_threads_takes_enums_too():
    text = mixed_enum
    with start_member(
        text("a"), text("127.0.0.1:0"), advertise=text("127.0.0.1"), leave_linger=0.0
    ) as a:
        a.answers(text("echo"))(lambda question: question.payload)
        assert a.ask(text("a"), text("echo"), b"1") == b"1"
        assert a.config.advertise.host == "127.0.0.1"


@pytest.mark.long
async def test_the_kit_takes_enums_as_names(gossip_network):
    a, b, c = map(mixed_enum, "abc")
    async with gossip_network.clusters(a, b), gossip_network.cluster(c, join=a) as member:
        await gossip_network.crash(b)
        await member.wait_member(b, state="failed")
        assert repr(sorted(names_of(member.members()))) == "['a', 'c']"


@pytest.mark.long
async def test_a_job_with_an_enum_as_its_key_is_found_without_its_tag(gossip_network):
    async with gossip_network.cluster("a", tags={"role": "web"}) as a:
        a.add_every(mixed_enum("report"), 3600, nothing, tag="role=web")
        status = await a.trigger_job(mixed_enum("report"))
        assert status.key == "Names.LABEL"


@pytest.mark.parametrize("added_as", [str, str_enum, mixed_enum])
@pytest.mark.parametrize("named_as", [str, str_enum, mixed_enum])
@pytest.mark.parametrize(
    ("tag", "named_tag"), [(None, None), ("role=web", None), ("role=web", "role=web")]
)
@pytest.mark.long
async def test_each_way_to_add_a_job_with_each_way_to_name_it(
    gossip_network, added_as, named_as, tag, named_tag
):
    # Only that enum itself knows the label under which it has added a job.
    is_unknown = added_as is mixed_enum and named_as is not mixed_enum

    def outcome():
        if is_unknown:
            return pytest.raises(LocalProtocolError, match="there is no job")
        return nullcontext()

    async with gossip_network.cluster("a", tags={"role": "web"}) as a:
        await a.run_once(format(added_as("schema-7")), nothing, tag=tag)
        with outcome():
            await a.forget_job(named_as("schema-7"), tag=named_tag)
        a.add_every(added_as("report"), 3600, nothing, tag=tag)
        with outcome():
            status = await a.trigger_job(named_as("report"), tag=named_tag)
            assert status.key == format(added_as("report"))


@pytest.mark.long
@pytest.mark.parametrize("tag", [None, "role=web"])
async def test_the_job_with_an_enums_label_wins_over_the_one_with_its_value(gossip_network, tag):
    async with gossip_network.cluster("a", tags={"role": "web"}) as a:
        a.add_every("report", 3600, nothing, tag=tag)
        a.add_every(mixed_enum("report"), 3600, nothing, tag=tag)
        assert (await a.trigger_job(mixed_enum("report"))).key == "Names.LABEL"
        assert (await a.trigger_job("report")).key == "report"


@pytest.mark.long
async def test_forgetting_an_enums_job_twice_spares_the_job_with_its_value(gossip_network):
    async with gossip_network.cluster("a") as a:
        await a.run_once("schema-7", nothing)
        await a.run_once("Names.LABEL", nothing)
        await a.forget_job(mixed_enum("schema-7"))
        with pytest.raises(LocalProtocolError, match="there is no job"):
            await a.forget_job(mixed_enum("schema-7"))
        assert [job.key for job in a.jobs()] == ["schema-7"]


@pytest.mark.long
async def test_an_enum_finds_its_job_although_a_long_tag_hides_the_label(gossip_network):
    tags = {"role": "x" * 200}
    async with gossip_network.cluster("a", tags=tags) as a:
        await a.run_once("Names.LABEL", nothing, tag=tags)
        await a.forget_job(mixed_enum("schema-7"), tag=tags)
        assert a.jobs() == []


@pytest.mark.long
async def test_forgetting_an_enums_job_twice_spares_the_other_one_with_a_long_tag(gossip_network):
    tags = {"role": "x" * 200}
    async with gossip_network.cluster("a", tags=tags) as a:
        await a.run_once("schema-7", nothing, tag=tags)
        await a.run_once("Names.LABEL", nothing, tag=tags)
        await a.forget_job(mixed_enum("schema-7"), tag=tags)
        with pytest.raises(LocalProtocolError, match="there is no job"):
            await a.forget_job(mixed_enum("schema-7"), tag=tags)
        assert len(a.jobs()) == 1


@pytest.mark.long
def test_run_once_refuses_an_enum_whose_new_value_would_be_skipped(play):
    async def migrate(a, _b, key):
        with pytest.raises(TypeError, match=r"pass the text 'Names\.LABEL' to keep this job's"):
            await a.run_once(key, nothing)
        return a.jobs()

    assert play(migrate, mixed_enum("schema-7")) == []


async def periodic_job_names(a, _b, text):
    a.add_every(text("report"), 3600, nothing)
    await anyio.sleep(1)
    return [job.key for job in a.jobs()]


async def job_names(a, key, tag=None):
    for _ in range(2):
        await a.run_once(key, nothing, tag=tag)
    return [f"{job.key} {job.tag}" for job in a.jobs()]


async def replica_names(a, _b, text):
    await a.replicate(text("words"), snapshot=bytes, merge=len)
    return list(driver_of(a).features.rpc_server.by_name)


STORED_NAMES = {
    "a job's key": periodic_job_names,
    "a job's tag": lambda a, b, text: job_names(a, "schema-7", text("role=web")),
    "its name": lambda a, b, text: job_names(a, "schema-7", {text("role"): "web"}),
    "its value": lambda a, b, text: job_names(a, "schema-7", {"role": text("web")}),
    "a replica": replica_names,
}


@pytest.mark.long
@rows_of(STORED_NAMES)
def test_a_name_from_an_enums_label_stays_and_gets_one_warning(play, row, caplog):
    assert play(row, str_enum) == play(row, str)
    assert caplog.messages == []
    assert "Names.LABEL" in play(row, mixed_enum)[-1]
    (warning,) = caplog.messages
    assert "stands for its label 'Names.LABEL'" in warning


@pytest.mark.long
async def test_the_advised_texts_keep_what_a_store_holds(gossip_network, caplog):
    runs = []

    async def migrate():
        runs.append("migrated")

    async def run_member(role, name, letter):
        letters = set()
        async with gossip_network.cluster("a", store="a.db", tags={"role": role}) as a:
            await a.run_once("schema-7", migrate, tag={"role": role})
            replica = await a.replicate(
                name, snapshot=lambda: bytes(sorted(letters)), merge=letters.update, save=True
            )
            letters.update(letter)
            replica.publish(letter)
            await a.leave()
        return bytes(sorted(letters))

    await run_member(mixed_enum("web"), mixed_enum("words"), b"a")
    assert "stop all members, and then pass the text 'words'" in caplog.text
    assert await run_member(mixed_enum("web"), "words", b"b") == b"ab"
    assert runs == ["migrated"]


async def test_a_member_that_does_not_save_a_replica_warns_for_those_that_do(
    gossip_network, caplog
):
    async with gossip_network.cluster("a") as a:
        await a.replicate(mixed_enum("words"), snapshot=bytes, merge=set().update)
    assert "if any member saves it, stop all members, and then pass the text 'words'" in caplog.text


async def test_memberlists_protocol_names_no_job_by_a_label(gossip_network, caplog):
    async with gossip_network.cluster("a", wire="memberlist") as a:
        a.add_singleton(mixed_enum("billing"), anyio.sleep_forever)
    assert "enum" not in caplog.text


# -- filters ------------------------------------------------------------------------------


async def runs_of_job(a, **options):
    runs = []

    async def job():
        runs.append("run")

    with anyio.move_on_after(15):
        await a.run_once("job", job, **options)
    return runs


FILTERS = {
    "members": lambda a, b, tag: a.members(tag=tag) + a.members(tag=tag),
    "owners": lambda a, b, tag: a.owners("key", tag=tag) + a.owners("key", tag=tag),
    "ask_all": lambda a, b, tag: read_all(a.ask_all(tag, "echo")),
    "a job's tag": lambda a, b, tag: runs_of_job(a, tag=tag),
    "its voters": lambda a, b, tag: runs_of_job(a, voters=tag, majority_of=2),
}


@pytest.mark.long
@rows_of(FILTERS)
def test_a_filter_that_can_never_match_gets_one_warning(play, row, caplog):
    assert play(row, {"shard": "3", "gpu": None})
    assert caplog.messages == []
    assert not play(row, {"shard": 3})
    assert caplog.text.count("the filter for the tag 'shard' matches no member") == 1


@pytest.mark.long
@pytest.mark.parametrize("tag", [{"role": ["web", "api"]}, ["role=web"]], ids=str)
def test_a_list_in_a_filter_is_explained(play, tag):
    with pytest.raises(TypeError, match="tag must be a string, or a mapping with one string"):
        play(FILTERS["owners"], tag)


@pytest.mark.long
def test_the_error_for_a_long_list_in_a_filter_quotes_only_its_start(play):
    with pytest.raises(TypeError, match=r"not \['role=web', .{,300}\.\.\.$"):
        play(FILTERS["owners"], ["role=web"] * 1000)


@pytest.mark.long
def test_update_tags_says_that_it_takes_a_mapping(play):
    with pytest.raises(LocalProtocolError, match="changes must be a mapping"):
        play(lambda a, b, changes: a.update_tags(changes), "role=web")


# -- counts -------------------------------------------------------------------------------

WRONG = ["2", timedelta(seconds=2), 0, math.nan]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "call", "also_wrong"),
    [
        pytest.param("limit", lambda a, n: a.answers("x", limit=n)(echo), [], id="answers"),
        pytest.param("limit", lambda a, n: a.answers("x", limit=n)(items), [], id="a stream"),
        pytest.param("limit", lambda a, n: a.events(n), [None], id="events"),
        pytest.param("limit", lambda a, n: a.subscribe("x", limit=n), [None], id="subscribe"),
        pytest.param("count", lambda a, n: a.owners("key", n), [None, 1.5, math.inf], id="owners"),
        pytest.param(
            "majority_of",
            lambda a, n: a.add_every("job", 5, nothing, majority_of=n),
            [math.inf],
            id="add_every",
        ),
    ],
)
def test_a_wrong_number_fails_at_its_call_by_name(play, name, call, also_wrong):
    def try_each(a, _b, numbers):
        for number in numbers:
            with pytest.raises((TypeError, LocalProtocolError), match=f"^{name}"):
                call(a, number)

    play(try_each, WRONG + also_wrong)


async def count_admitted(a, b, limit):
    """Return how many of three concurrent calls a handler with this limit accepts."""
    admitted = []

    @b.answers("slow", limit=limit)
    async def slow(question):
        admitted.append(question)
        await anyio.sleep(1)

    async def call():
        with suppress(QuestionRefusedError):
            await a.ask("b", "slow")

    async with anyio.create_task_group() as calls:
        for _ in range(3):
            calls.start_soon(call)
    return len(admitted)


@pytest.mark.long
@pytest.mark.parametrize(
    ("row", "number", "expected"),
    [
        pytest.param(count_admitted, math.inf, 3, id="limit=inf"),
        pytest.param(count_admitted, 2.0, 2, id="limit=2.0"),
        pytest.param(count_admitted, 1.5, 3, id="limit=1.5"),
        pytest.param(lambda a, b, n: len(a.owners("key", n)), 2.0, 2, id="count=2.0"),
        pytest.param(lambda a, b, n: runs_of_job(a, majority_of=n), 2.0, ["run"], id="majority_of"),
    ],
)
def test_a_float_works_as_a_count(play, row, number, expected):
    assert play(row, number) == expected


@pytest.mark.long
@pytest.mark.parametrize(("limit", "is_warned"), [(1.5, True), (2.0, False), (math.inf, False)])
def test_only_a_fractional_limit_gets_a_warning(play, caplog, limit, is_warned):
    play(count_admitted, limit)
    assert ("has no effect: pass a whole number" in caplog.text) == is_warned
