"""Which marks a peer is asked for, and which comparisons an offer or a leave costs."""

import pytest

from tests.clocks import START
from tests.services.expiring.peers import Link, Peer, newcomer
from trio_gossip.services._expiring.channels import ComparisonPhase, MemberReport, Sender
from trio_gossip.services._expiring.intake import Intake
from trio_gossip.services._topics.wire import pack_batch


def test_a_failed_dial_does_not_make_a_flush_wait_for_the_comparison_of_a_newcomer():
    a, new = Peer(), newcomer()
    refused = Sender(a, "new")
    refused.push(pack_batch([a.set("login")]))
    link = Link(a, new)
    link.sender = Sender(a, "new", previous=refused)
    link.sender.mark(1)
    link.settle()
    assert (link.sender.confirmed, new.get("login")) == (1, b"v")


def test_a_routine_comparison_delays_no_flush():
    a = Peer()
    link = Link(a, Peer("b"))
    link.compare()
    a.set("unsent")
    link.receiver.compare()
    link.sender.receive_data(link.receiver.data_to_send())
    link.sender.mark(1)
    link.receiver.receive_data(link.sender.data_to_send())
    link.sender.receive_data(link.receiver.data_to_send())
    assert link.sender.confirmed == 1


def test_an_offer_before_the_first_comparison_costs_no_second_one():
    link = Link(Peer(), Peer("b"))
    link.sender.offer()
    link.compare()
    assert link.receiver.phase is ComparisonPhase.DONE


def test_a_ready_peer_is_not_asked_for_a_mark_that_it_cannot_confirm_yet():
    link = Link(Peer(), Peer("b"))
    link.settle()
    link.sender.mark(1)
    assert not link.sender.has_data


def test_a_newcomer_is_not_asked_again_for_a_mark_that_it_has_confirmed():
    link = Link(Peer(), newcomer())
    link.sender.mark(1)
    link.settle()
    link.sender.mark(1)
    assert not link.sender.has_data


def test_a_skipped_peer_is_awaited_again_as_soon_as_it_accepts_a_connection():
    a = Peer()
    link = Link(a, Peer("b"))
    link.sender.mark(1)
    link.sender.patience.give_up()
    a.wait(30)
    link.settle()
    assert link.sender.patience.awaited_since == START + 30


def compared_with_two(gone_says):
    """Return an intake that has compared with two peers, and its connections from them."""
    me, gone = Peer("me"), Peer("gone")
    gone.says = gone_says
    intake = Intake(me.counted.append)
    links = [Link(gone, me), Link(Peer("other"), me)]
    for link in links:
        intake.add(link.receiver)
        link.compare()
    return intake, links[0].receiver, links[1].receiver


@pytest.mark.parametrize("is_closed_first", [False, True])
@pytest.mark.parametrize(
    ("says", "has_left", "phase"),
    [
        (MemberReport.LEAVING, True, ComparisonPhase.DONE),
        (MemberReport.LEAVING, False, ComparisonPhase.DUE),
        (MemberReport(0), True, ComparisonPhase.DUE),
    ],
    ids=["both", "no leave", "no hand-over"],
)
def test_only_a_hand_over_and_a_leave_spare_the_comparison_with_other_peers(
    is_closed_first, says, has_left, phase
):
    intake, gone, other = compared_with_two(says)
    if is_closed_first:
        intake.remove(gone, is_active=True)
    intake.lose("gone", has_left=has_left)
    assert other.phase is phase


def test_the_hand_over_of_a_former_member_does_not_count_for_the_next_of_its_name():
    intake, gone, other = compared_with_two(MemberReport.LEAVING)
    intake.remove(gone, is_active=False)
    intake.lose("gone", has_left=True)
    assert other.phase is ComparisonPhase.DUE
