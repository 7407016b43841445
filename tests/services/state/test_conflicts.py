"""A write that replaces a value which its writer could not have seen is reported by that writer."""

import pytest

from tests.services.state.scripted import ScriptedMember, record
from trio_gossip.services._state.conflicts import FORWARD_SECONDS, FORWARDED_MAX, FORWARDERS
from trio_gossip.services._state.lineage import NAMED_MAX
from trio_gossip.services._state.wire import parse_update_untrusted


def reports(member):
    return member.counters["state_replaced_unseen"]


def forwarded(member):
    """Return the replaced values that a member sends on, each with its receiver."""
    member.world.now += FORWARD_SECONDS
    member.state.handle_timeout()
    return [(peer, parse_update_untrusted(payload)[1].value) for peer, payload in member.sent]


def after_losing_to_a_new_peer(value=b"mine", **limits):
    """Return a member whose value has been replaced by a peer that it had not met."""
    member = ScriptedMember(**limits)
    member.write("key", value)
    member.meet("b")
    member.hear(record("key", ms=1000))
    return member


def test_a_write_from_before_the_meeting_is_reported_once():
    member = ScriptedMember()
    member.write("key")
    member.meet("b")
    for _ in range(2):
        member.hear(record("key"))
    assert reports(member) == 1


def test_an_overwrite_among_members_that_know_each_other_is_not_reported():
    member = ScriptedMember()
    member.meet("b")
    member.write("key")
    member.hear(record("key"))
    member.hear(record("key", ms=1000))
    assert reports(member) == 0
    assert forwarded(member) == []


def test_a_value_of_a_departed_writer_is_not_reported_because_another_member_joins():
    member = ScriptedMember()
    member.meet("b")
    member.write("key")
    member.hear(record("key", writer="departed"))
    member.meet("c")
    member.hear(record("key", writer="departed"))
    assert reports(member) == 0


def test_an_ordinary_overwrite_does_not_hide_the_older_value_of_a_new_peer():
    member = ScriptedMember()
    member.meet("b")
    member.write("key")
    member.meet("c")
    member.hear(record("key", writer="b", ms=-1))
    member.hear(record("key", writer="c", ms=-2))
    assert reports(member) == 1


def test_a_deletion_is_no_conflict_on_either_side():
    member = ScriptedMember()
    member.write("written")
    member.hear(record("deleted", None, ms=-1))
    member.meet("b")
    member.hear(record("written", None, ms=-2))
    member.hear(record("deleted", writer="c", ms=-3))
    member.hear(record("deleted", b"new", ms=1))
    assert reports(member) == 0
    assert forwarded(member) == []


def test_many_replaced_keys_do_not_flood_the_log():
    member = ScriptedMember()
    keys = [f"key {number}" for number in range(2 * NAMED_MAX)]
    for key in keys:
        member.write(key)
    member.meet("b")
    for key in keys:
        member.hear(record(key))
    assert len(member.remarks) == NAMED_MAX


def test_a_bystander_sends_the_replaced_value_to_the_winners_writer():
    member = ScriptedMember()
    member.meet("b")
    member.hear(record("key", b"winner", writer="b", ms=-1))
    member.meet("c")
    member.hear(record("key", b"loser", writer="c", ms=-2))
    assert reports(member) == 0
    assert forwarded(member) == [("b", b"loser")]


def test_a_value_that_was_reported_here_does_not_displace_one_that_a_peer_has_to_report():
    member = ScriptedMember()
    member.write("key", b"mine")
    member.meet("b")
    for _ in range(2):
        member.hear(record("key", writer="c"))
    member.hear(record("key", writer="b", ms=1000))
    assert forwarded(member) == [("b", b"mine")]


@pytest.mark.parametrize("is_writer", [True, False])
def test_in_a_large_cluster_the_losers_writer_always_sends_it_and_others_seldom(is_writer):
    member = ScriptedMember(*map(str, range(4 * FORWARDERS)))
    keys = [f"key {number}" for number in range(FORWARDED_MAX)]
    for key in keys:
        member.hear(record(key, b"loser", writer="me" if is_writer else "c"))
    member.meet("b")
    for key in keys:
        member.hear(record(key, ms=1000))
    assert (len(forwarded(member)) == len(keys)) is is_writer


@pytest.mark.parametrize("seconds", [0, 60], ids=["tombstone", "tombstone dropped"])
def test_a_replaced_value_is_not_sent_after_its_key_was_deleted(seconds):
    member = after_losing_to_a_new_peer(deletions=0, tombstone_ms=10_000)
    member.hear(record("key", None, ms=2000))
    member.wall_ms += 1000 * seconds
    assert forwarded(member) == []


def test_a_replaced_value_is_not_sent_to_a_writer_that_has_left():
    member = after_losing_to_a_new_peer()
    member.lose("b")
    assert forwarded(member) == []


@pytest.mark.parametrize(
    ("size", "count"), [(10, 1), (ScriptedMember.fill_room, 1), (ScriptedMember.room, 0)]
)
def test_a_replaced_value_is_sent_only_if_it_fits_a_datagram(size, count):
    assert len(forwarded(after_losing_to_a_new_peer(bytes(size)))) == count
