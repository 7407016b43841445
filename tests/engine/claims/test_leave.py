"""Leaving the cluster, and joining it again."""

import pytest

from tests.engine.bench import Bench, address_of, alive
from trio_gossip._model.errors import LocalProtocolError
from trio_gossip._model.events import MemberJoined, MemberLeft, Reason
from trio_gossip._model.members import MemberState
from trio_gossip.codec.messages import Ack, Alive, Conflict, Dead, Leave, Ping
from trio_gossip.engine.outputs import Remark


def leaving(*names, **changes):
    bench = Bench(**changes)
    bench.know(*names)
    bench.clear()
    bench.do("leave", token=1)
    return bench


def acknowledge(bench, limit=99):
    for sent in list(bench.sent):
        for message in sent.messages:
            if isinstance(message, Leave) and limit:
                limit -= 1
                bench.receive(sent.address, Ack(message.sequence))


def test_a_leave_is_sent_directly_and_completes_after_acks_and_a_linger():
    bench = leaving("a", "b", "c", "d", "e")
    assert len({sent.address for sent in bench.sent}) == 5
    acknowledge(bench, 3)
    assert 1 not in bench.results
    bench.wait(0.49)
    assert 1 not in bench.results, "the member must linger to answer pings"
    bench.clear()
    bench.receive("a", Ping(9, "me", "a"))
    assert bench.messages(Ack) == [Ack(9)]
    bench.wait(0.02)
    assert bench.results[1].result == 3
    [event] = [e for e in leaving("a").seen(MemberLeft) if e.member.name == "me"]
    assert event.reason is Reason.GOODBYE


def test_an_unacknowledged_leave_is_resent_until_the_timeout():
    bench = leaving("a", "b", "c", "d", "e")
    bench.wait(4.9)
    assert len(bench.messages(Leave)) > 50
    assert 1 not in bench.results
    bench.wait(0.2)
    assert bench.results[1].result == 0
    assert bench.engine.statistics().questions == 0
    bench.clear()
    bench.wait(10.0)
    assert not bench.messages(Leave)


def test_a_leave_does_not_wait_for_peers_with_closed_ports():
    bench = leaving("a", "b", "c", "d", "e")
    for name in ("a", "b", "c", "d"):
        bench.do("packet_refused", address_of(name))
    bench.wait(1.0)
    assert 1 not in bench.results, "the leave must wait for the fifth peer"
    assert bench.messages(Leave, to="a"), "a peer with a closed port may have restarted"
    (last, *_) = bench.messages(Leave, to="e")
    bench.receive("e", Ack(last.sequence))
    bench.wait(0.51)
    assert bench.results[1].result == 1

    bench = leaving("a", "b")
    for name in ("a", "a", "b"):
        assert 1 not in bench.results
        bench.do("packet_refused", address_of(name))
    bench.wait(0.51)
    assert bench.results[1].result == 0


def test_a_leave_without_peers_is_immediate():
    bench = leaving()
    assert bench.results[1].result == 0
    assert bench.engine.local.state is MemberState.LEFT


def test_a_second_leave_waits_for_the_first_and_a_third_is_immediate():
    bench = leaving("a")
    bench.do("leave", token=2)
    assert 2 not in bench.results
    acknowledge(bench)
    bench.wait(0.51)
    bench.do("leave", token=3)
    assert [bench.results[token].result for token in (1, 2, 3)] == [1, 1, 1]
    assert len([e for e in bench.seen(MemberLeft) if e.member.name == "me"]) == 1


def test_a_member_that_left_sends_no_pings_and_opens_no_streams():
    bench = leaving("a", "b")
    acknowledge(bench)
    bench.wait(5.0)
    bench.clear()
    bench.wait(200.0)
    assert not bench.messages(Ping)
    assert not bench.opened()


def test_a_rejoin_uses_a_higher_incarnation_than_the_leave():
    bench = leaving("a")
    acknowledge(bench)
    bench.wait(1.0)
    goodbye = next(m for m in bench.messages(Leave))
    bench.clear()
    bench.do("join", address_of("a"), token=2)
    assert bench.engine.local.incarnation > goodbye.incarnation
    assert bench.engine.local.state is MemberState.ALIVE
    assert [event.member.name for event in bench.seen(MemberJoined)] == ["me"]
    bench.wait(3.0)
    assert bench.messages(Ping), "probing must resume"
    announced = [m for m in bench.messages(Alive) if m.name == "me"]
    assert announced[0].incarnation == bench.engine.local.incarnation


def test_a_join_during_a_leave_ends_the_leave():
    bench = leaving("a", "b")
    assert bench.engine.is_leaving
    bench.do("join", address_of("a"), token=2)
    assert not bench.engine.is_leaving
    assert bench.results[1].result == 0
    assert bench.engine.local.state is MemberState.ALIVE
    bench.clear()
    bench.wait(5.0)
    assert not bench.messages(Leave)
    assert not [m for m in bench.messages(Dead) if m.name == "me" and m.is_goodbye]


def test_a_leave_cancels_the_probe_in_progress():
    bench = Bench()
    bench.know("a")
    bench.wait_for(Ping)
    bench.do("leave", token=1)
    bench.wait(3.0)
    assert bench.state("a") is MemberState.ALIVE


def test_duplicate_leaves_and_leaves_of_unknown_members_are_acked():
    bench = Bench()
    bench.know("a", "b")
    bench.clear()
    bench.receive("a", Leave(5, 1, "a"))
    bench.receive("a", Leave(5, 1, "a"))
    bench.receive("x", Leave(6, 1, "x"))
    assert [type(sent.messages[0]) for sent in bench.sent] == [Ack] * 3
    assert len(bench.seen(MemberLeft)) == 1


def test_broadcast_and_update_meta_raise_after_a_leave():
    bench = leaving("a")
    for call in (
        lambda: bench.engine.broadcast(b"x", now=bench.now),
        lambda: bench.engine.update_meta(b"x", now=bench.now),
    ):
        with pytest.raises(LocalProtocolError, match="join again"):
            call()


def test_the_loser_of_a_name_conflict_sends_no_leave():
    """A process is started by mistake under a name that is in use.

    When it is stopped, peers must not see the healthy member leave.
    """
    bench = Bench()
    bench.know("a")
    conflict = Conflict("me", address_of("elsewhere"), address_of("me"))
    bench.receive("a", conflict)
    bench.clear()
    bench.do("leave", token=1)
    bench.wait(1.0)
    assert bench.results[1].result == 0
    assert not bench.messages(Leave)
    assert not bench.messages(Dead)


def test_a_member_pinged_after_a_name_conflict_sends_its_leave():
    bench = Bench()
    bench.know("a")
    bench.receive("a", Conflict("me", address_of("elsewhere"), address_of("me")))
    bench.receive("a", Ping(1, "me", "a"))
    bench.do("leave", token=1)
    assert bench.messages(Leave, to="a")


@pytest.mark.long
def test_a_leave_is_sent_ahead_of_queued_updates():
    bench = Bench()
    bench.know("a", "b", "c")
    for number in range(200):
        bench.receive("a", alive(f"n{number}", meta=b"x" * 400))
    bench.clear()
    bench.do("leave", token=1)
    first = bench.sent[0].messages
    assert any(isinstance(message, Dead) and message.is_goodbye for message in first[:2])


@pytest.mark.long
def test_no_reconnection_is_attempted_to_a_member_that_left():
    bench = Bench(push_pull_interval=1e6)
    bench.know("a", "b")
    bench.answer("b")
    bench.receive("a", Dead(1, "a", "a"))
    bench.wait(600.0)
    assert address_of("a") not in {opened.address for opened in bench.opened()}


def test_a_dead_claim_about_us_is_logged_unless_it_is_a_leave():
    """A restarted process may receive the leave message of its predecessor."""
    bench = Bench()
    for accuser, logged in (("me", 0), ("a", 1)):
        bench.receive("a", Dead(bench.member("me").incarnation, "me", accuser))
        assert sum(isinstance(output, Remark) for output in bench.outputs) == logged
