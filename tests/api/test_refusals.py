"""Members rejected by the admit hook, by version or by network; both sides are notified."""

import pytest
import trio

from tests.runtime.world import names_of, seed_of, soon, state_at
from trio_gossip import JoinError, MemberState, RemoteProtocolError, Versions


async def refusal_of_join(cluster, seed):
    """Attempt a join that must fail, and return the message of its only error."""
    with pytest.raises(JoinError) as caught:
        await cluster.join([seed])
    [error] = caught.value.exceptions
    assert isinstance(error, RemoteProtocolError)
    assert caught.value.results[0].error is error
    assert not caught.value.results[0].joined
    return str(error)


@pytest.mark.long
async def test_a_rejection_by_the_admit_hook_is_reported_to_the_joiner(world):
    checked = []

    def admit(member):
        checked.append(member)
        return member.meta == b"friend"

    a = await world.start("a", admit=admit)
    b = await world.start("b", meta=b"foe")
    text = await refusal_of_join(b, seed_of("a"))
    assert text == "10.0.0.1:7946 refused us (not admitted): a does not admit b"
    assert [(member.name, member.meta) for member in checked] == [("b", b"foe")]
    assert names_of(a) == ["a"]
    assert a.statistics().engine.counters["exchange_refused_not_admitted"] == 1
    await trio.sleep(100)  # it is not admitted later by another route either
    assert names_of(a) == ["a"]

    c = await world.start("c", meta=b"friend")
    await c.join([seed_of("a")])
    assert names_of(a) == ["a", "c"]


@pytest.mark.long
async def test_a_joiners_admit_hook_may_reject_the_seed(world):
    await world.start("a")
    b = await world.start("b", admit=lambda member: member.name != "a")
    text = await refusal_of_join(b, seed_of("a"))
    assert text == "we refused 10.0.0.1:7946: b does not admit a"
    assert names_of(b) == ["b"]


@pytest.mark.long
async def test_rejecting_a_member_other_than_the_seed_does_not_fail_the_join(world):
    await world.cluster_of("ac")
    b = await world.start("b", admit=lambda member: member.name != "c")
    [result] = await b.join([seed_of("a")])
    assert result.joined
    assert result.members == 2
    assert names_of(b) == ["a", "b"]


@pytest.mark.long
async def test_the_admit_hook_is_called_again_when_a_member_changes(world):
    a = await world.start("a", admit=lambda member: member.meta != b"bad")
    b = await world.start("b")
    await b.join([seed_of("a")])
    b.update_meta(b"bad")
    await trio.sleep(5)
    assert a.member("b").meta == b""
    b.update_meta(b"good")
    await trio.sleep(5)
    assert a.member("b").meta == b"good"


@pytest.mark.long
async def test_incompatible_versions_are_rejected_with_an_explanation(world):
    a = await world.start("a", versions=Versions(user_min=2, user_max=3, user=3))
    b = await world.start("b", versions=Versions(user_min=1, user_max=1, user=1))
    text = await refusal_of_join(b, seed_of("a"))
    assert text.startswith("10.0.0.1:7946 refused us (incompatible): b speaks protocol 1 of 1 to 1")
    assert "1 of 1 to 1, user protocol 1; a speaks" in text
    assert "user protocol 3" in text
    assert names_of(a) == ["a"]
    assert names_of(b) == ["b"]
    # Overlapping version ranges are enough.
    c = await world.start("c", versions=Versions(user_min=2, user_max=4, user=2))
    await c.join([seed_of("a")])
    assert names_of(a) == ["a", "c"]


@pytest.mark.long
async def test_addresses_not_in_the_allowed_networks_are_refused(world):
    a = await world.start("a", allowed_networks=("10.0.0.0/24",))
    stranger = await world.start("x", host="10.0.1.1")
    text = await refusal_of_join(stranger, seed_of("a"))
    assert "not admitted" in text
    friend = await world.start("b")
    await friend.join([seed_of("a")])
    assert names_of(a) == ["a", "b"]


async def test_a_seed_that_has_left_rejects_a_join_as_leaving(world):
    a = await world.start("a")
    b = await world.start("b")
    await a.leave()
    text = await refusal_of_join(b, seed_of("a"))
    assert text == "10.0.0.1:7946 refused us (leaving): a is leaving"


@pytest.mark.long
async def test_a_full_table_rejects_new_members_and_keeps_existing_members(world):
    a = await world.start("a", members_max=2)
    b = await world.start("b")
    await b.join([seed_of("a")])
    c = await world.start("c")
    await refusal_of_join(c, seed_of("a"))
    await trio.sleep(60)
    assert names_of(a) == ["a", "b"]
    assert state_at(a, "b") is MemberState.ALIVE


@pytest.mark.long
async def test_a_join_reports_one_seeds_refusal_and_succeeds_through_another(world):
    await world.start("a")
    await world.start("c", admit=lambda member: False)
    b = await world.start("b")
    first, second = await soon(b.join, [seed_of("c"), seed_of("a")])
    assert isinstance(first.error, RemoteProtocolError)
    assert "c does not admit b" in str(first.error)
    assert second.joined
