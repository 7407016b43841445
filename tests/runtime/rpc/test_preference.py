"""The argument ``prefer``: what it accepts, and where it sends the calls of ``ask_any``."""

import pytest
import trio

from tests.runtime.rpc.owners import key_of
from tests.runtime.rpc.scripts import Script, after, refused, unreachable
from trio_gossip import ConfigError, PeerUnreachableError
from trio_gossip._runtime.rpc.balancer import Balancer
from trio_gossip._runtime.rpc.outliers import ERRORS_TOLERATED
from trio_gossip._runtime.rpc.preference import Preference

ZONES = {"zone=near": ["c", "d"], "zone=far": ["e"], "zone=empty": [], "zone=other": ["stranger"]}


def balancer(client, script, prefer):
    names = script.names.copy
    options = {"handler": "work", "again": False, "deadline": None}
    preference = Preference(prefer, ZONES.get)
    return Balancer(client, "tag", names, names, script.ask, preference=preference, **options)


def script_of(**reactions):
    return Script(**{name: reactions.get(name, [name.encode()]) for name in "bcde"})


@pytest.mark.parametrize("prefer", ["zone", "", "=a", ["zone=a", "b"]])
def test_a_word_that_could_be_a_tag_or_a_name_is_refused(prefer):
    with pytest.raises(ConfigError, match="ambiguous"):
        Preference(prefer, ZONES.get)


@pytest.mark.parametrize(
    "prefer", [True, 1, b"zone=a", {"zone=a"}, [1], [["zone=a"]], iter([]), {"a": 1}, {1: "a"}]
)
def test_a_wrong_type_is_refused(prefer):
    with pytest.raises(TypeError, match="prefer"):
        Preference(prefer, ZONES.get)


def test_the_program_may_change_its_argument_during_the_call():
    prefer = [{"zone": "a", "spot": None}]
    preference = Preference(prefer, ZONES.get)
    prefer.pop().clear()
    assert preference.choices == [{"zone": "a", "spot": None}]


@pytest.mark.parametrize(
    ("prefer", "expected"),
    [
        ("zone=near", "cd"),
        (["zone=far", "zone=near"], "e"),
        (("zone=empty", "zone=far"), "e"),
        ("zone=other", "bcde"),
        ([], "bcde"),
        ([None, "zone=far"], "e"),
    ],
)
async def test_calls_are_balanced_within_the_first_choice_that_has_a_candidate(
    client, autojump_clock, prefer, expected
):
    script = script_of()
    for _ in range(4):
        await balancer(client, script, prefer).ask_now()
    assert set(script.asked) == set(expected)


@pytest.mark.parametrize("error", [refused("busy"), refused("no handler"), unreachable()])
async def test_a_call_goes_through_the_choices_and_then_to_anybody(client, autojump_clock, error):
    script = script_of(c=[error], d=[error], e=[error])
    assert await balancer(client, script, ["zone=far", "zone=near"]).ask_now() == b"b"
    assert "".join(script.asked) in ("ecdb", "edcb")


async def test_a_preference_repeats_no_call_that_may_have_begun(client, autojump_clock):
    script = script_of(e=[unreachable(may_have_begun=True)])
    with pytest.raises(PeerUnreachableError):
        await balancer(client, script, "zone=far").ask_now()


async def test_unready_and_failing_members_are_passed_over_for_a_while(client, autojump_clock):
    client.record_unready("c")
    for _ in range(ERRORS_TOLERATED + 1):
        client.outliers.record_error("d", "work", trio.current_time())
    prefer = ["zone=near", "zone=far"]
    assert await balancer(client, script_of(), prefer).ask_now() == b"e"
    await trio.sleep(60)
    assert await balancer(client, script_of(), prefer).ask_now() in (b"c", b"d")


async def test_a_waiting_call_takes_the_first_free_slot(client, autojump_clock):
    busy = refused("busy")
    script = Script(b=[busy, after(1, b"b")], e=[busy, after(2, b"e")])
    assert await balancer(client, script, "zone=far").ask_when_free() == b"b"
    assert script.asked[:2] == ["e", "b"]


@pytest.mark.long
async def test_a_call_reaches_the_next_owner_only_while_a_link_is_cut(gossip_network):
    async with gossip_network.clusters("a", "b", "c") as members:
        for member in members:

            @member.answers("who")
            async def who(_question, name=member.local.name):
                return name.encode()

        a = members[0]
        key = key_of(a, "b", "c")

        async def servers():
            options = {"prefer": a.owners(key, 2), "again": True, "timeout": 20}
            return {await a.ask_any({}, "who", **options) for _ in range(5)}

        assert await servers() == {b"b"}
        with gossip_network.cut("a", "b"), gossip_network.cut("b", "a"):
            assert await servers() == {b"c"}
        await trio.sleep(60)
        assert await servers() == {b"b"}
