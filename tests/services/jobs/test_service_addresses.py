"""The jobs service when the engine attributes a datagram to the wrong member."""

import attrs

from tests.services.jobs.served import Served


def share_address(world, former, successor):
    address = world.members[successor].address
    world.members[former] = attrs.evolve(world.members[former], address=address)


def next_hops(world):
    return [sent.next_hop for sent in world.host.sent]


def test_a_request_from_a_reused_address_is_answered_to_its_author():
    world = Served("abc")
    share_address(world, "c", "b")
    world.service.news_untrusted(world.message("b", "a"), "c")
    assert next_hops(world) == ["b"]


def test_a_message_from_a_reused_address_is_relayed():
    world = Served("abcd")
    share_address(world, "d", "b")
    world.service.news_untrusted(world.message("b", "c"), "d")
    assert next_hops(world) == ["c"]


def test_a_message_for_the_predecessor_at_the_local_address_does_not_circle():
    world = Served("ab")
    share_address(world, "b", "a")
    world.service.news_untrusted(world.message("a", "b"), "a")
    assert next_hops(world) == []


def test_a_peer_needs_no_relay_if_no_request_has_taken_one():
    world = Served("abc")
    world.run_for(1)
    world.service.news_untrusted(world.altered("b", is_request=False), "c")
    assert not world.needs_relay("b")


def test_a_message_from_another_members_address_is_answered_through_that_relay():
    world = Served("abc")
    world.service.news_untrusted(world.message("b", "a"), "c")
    assert next_hops(world) == ["c"]
