"""What a member does with a declaration of the wrong kind, and with data that does not fit one."""

from types import NoneType, SimpleNamespace

import pytest

from tests.api.typed.backends import TAG, collect, serve
from tests.api.typed.game import BETA, GOOD, ILLEGAL, MOVE, MOVES, IllegalMoveError
from trio_gossip import AnswerError, Call, Gap, SharedValue, StreamCall, Topic, TypedMessage
from trio_gossip._api.typed.readers import TypedMessages, TypedReplies

COUNT = StreamCall("count", None, int)
LIMIT = SharedValue("limit/{customer}/daily", int, default=5)
NEWS = Topic("news", int)


@pytest.fixture
async def member(gossip_network):
    async with gossip_network.clusters("a", tags={"is": "b"}) as (member,):
        yield member


async def test_a_declaration_is_refused_by_the_methods_of_another_kind(member):
    with pytest.raises(TypeError, match="yields items: use stream"):
        await member.ask("a", COUNT)
    with pytest.raises(TypeError, match="has one response: use ask"):
        await collect(member, "stream", "a", MOVE, GOOD)
    with pytest.raises(TypeError, match="ask_json takes a name"):
        await member.ask_json("a", MOVE, {})
    with pytest.raises(TypeError, match="publish_json takes a name"):
        member.publish_json(NEWS, 1)
    with pytest.raises(TypeError, match=r"is incomplete: use \.of\(room=\.\.\.\)"):
        member.publish(MOVES, GOOD)
    with pytest.raises(TypeError, match="only others of them"):
        member.subscribe(NEWS, "sports")
    with pytest.raises(TypeError, match="shared keys do not expire"):
        member.shared.set(BETA, True, ttl=1)


async def test_plain_names_keep_their_bytes_beside_declarations(member):
    def echo(question):
        yield question.payload

    serve(member, "echo", echo)
    assert await collect(member, "stream_any", TAG, "echo", b"\xff") == [b"\xff"]
    with member.subscribe("news") as messages:
        member.publish(NEWS, 1)
        assert (await anext(messages)).payload == b"1"

    member.shared.set(BETA, True)
    assert member.shared.get("flag/beta") == b"true"
    assert [item.value for item in member.shared.items("flag/")] == [b"true"]
    with member.shared.changes("flag/") as changes:
        assert (await anext(changes)).value == b"true"
    assert member.shared.delete("flag/beta")


async def test_a_declared_key_matches_only_itself_and_has_its_default_while_it_is_unset(member):
    shared = member.shared
    key = LIMIT.of(customer="x")
    assert (shared.get(key), shared.get(SharedValue("other", int))) == (5, None)
    for other in ("limit/x/daily2", "limit/x/monthly", "limit/x/y/daily"):
        shared.set(other, b"1")
    shared.set(key, 0)
    assert (shared.get(key), shared.get(key, 9)) == (0, 0)
    for declared in (LIMIT, key):
        assert [item.key for item in shared.items(declared)] == [key.name]

    with shared.changes(LIMIT) as changes:
        assert (await anext(changes)).value == 0
        assert shared.delete(key)
        change = await anext(changes)
    assert (change.key, change.value, shared.get(key, 9)) == (key.name, 5, 9)


async def test_the_error_for_a_value_names_its_shared_key_but_only_the_map_of_an_expiring_one(
    member,
):
    key = LIMIT.of(customer="secret")
    sessions = member.expiring("sessions", ttl=60)
    subjects = [
        (member.shared, "the key 'limit/secret/daily'"),
        (sessions, "a key in the map 'sessions'"),
    ]
    for keys, subject in subjects:
        keys.set(key.name, b"[]")
        with pytest.raises(ValueError, match=f"^the value of {subject} does not fit: Input"):
            keys.get(key)


@pytest.mark.parametrize("yields_gaps", [False, True])
def test_a_message_that_does_not_fit_is_reported_and_the_next_one_arrives(yields_gaps):
    class Messages(list):
        _queue = SimpleNamespace(yields_gaps=yields_gaps)

        def __next__(self):
            return self.pop(0)

    lost = Gap("a", "restarted")
    published = [SimpleNamespace(topic="news", sender="a", payload=each) for each in (b"[]", b"1")]
    reported = {}
    messages = TypedMessages(Messages([lost, *published]), [NEWS], reported.__setitem__)
    assert next(messages) is lost
    if yields_gaps:
        assert next(messages) is reported["news"]
    assert next(messages) == TypedMessage("news", "a", 1)
    assert reported == {"news": Gap("a", "invalid")}


async def test_a_declared_error_is_rebuilt_only_for_a_caller_that_declares_it_too(member):
    @member.answers(MOVE)
    async def refuse(move):
        raise IllegalMoveError(move)

    async with member.ask_all(TAG, MOVE, ILLEGAL) as replies:
        assert [each async for each in replies] == []
    assert replies.missing == {"a": IllegalMoveError(ILLEGAL)}
    with pytest.raises(AnswerError, match="IllegalMoveError"):
        await member.ask("a", Call("move", type(GOOD), None), ILLEGAL)


async def test_an_error_that_only_the_caller_declares_keeps_its_message(member):
    @member.answers(Call("fail", None, None))
    async def fail(_):
        raise KeyError(7)

    for nothing in (None, NoneType):
        with pytest.raises(AnswerError, match=r"KeyError: 7$"):
            await member.ask("a", Call("fail", nothing, None, errors=[KeyError]))


def test_a_member_that_is_missing_for_another_reason_than_its_handler_keeps_that_reason():
    missing = {"a": None, "b": TimeoutError()}
    assert TypedReplies(SimpleNamespace(missing=missing), MOVE, pytest.fail).missing == missing


def test_an_instance_is_refused_as_a_declared_error():
    with pytest.raises(TypeError, match="errors lists exception classes"):
        Call("call", None, None, errors=[KeyError()])


def test_a_name_is_filled_in_only_once():
    with pytest.raises(TypeError, match="already filled in"):
        MOVES.of(room=1).of(room=2)
    assert MOVES.of(room="{x}").of().name == "moves/{x}"
