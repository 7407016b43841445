"""The routes by which the jobs service reaches a peer: datagrams, streams and relays."""

import pytest

from tests.services.jobs.ranked import CLAIMING, OFFERING
from tests.services.jobs.served import DATAGRAM, RELAY, RETRY, STREAM, Served
from trio_gossip.services._jobs import service
from trio_gossip.services._jobs.service import RECHECK_SECONDS, ROWS_BY_STREAM
from trio_gossip.services._jobs.wire import Row, encode

MANY = ROWS_BY_STREAM + 1


def changed(routes, entries=1, *, names="abc", have_met=True):
    """Return a world in which "a" has new entries, and reaches "b" only by some routes."""
    world = Served(names, have_met=have_met)
    world.routes["b"] = set(routes)
    for number in range(entries):
        world["a"].tables.write(b"%d" % number, Row(OFFERING, 0))
    return world


def for_b(requests):
    return [request for request in requests if request.message.target == "b"]


def routes_to_b(world, seconds):
    return [request.route for request in for_b(world.run_for(seconds))]


def next_route(world):
    """Return the route by which one more change is first sent to "b"."""
    world.pose("a", CLAIMING)
    return routes_to_b(world, 0)[0]


def test_many_entries_go_by_stream_and_the_next_change_by_datagram():
    world = changed({DATAGRAM, STREAM}, MANY)
    assert routes_to_b(world, 1) == [STREAM]
    assert next_route(world) == DATAGRAM


def test_no_stream_is_opened_for_a_first_request_which_has_no_entries():
    world = changed({DATAGRAM, STREAM}, MANY, have_met=False)
    assert routes_to_b(world, 1) == [DATAGRAM, STREAM]


def test_a_peer_that_does_not_respond_ties_up_only_one_stream():
    routes = routes_to_b(changed(()), 10)
    assert routes[:6] == [DATAGRAM, STREAM, RELAY, DATAGRAM, DATAGRAM, RELAY]


def test_requests_beyond_the_limit_on_streams_are_datagrams(monkeypatch):
    monkeypatch.setattr(service, "STREAMS_MAX", 1)
    world = changed((), MANY)
    world.routes["c"].clear()
    assert [request.route for request in world.run_for(0)] == [STREAM, DATAGRAM]


@pytest.mark.parametrize("have_met", [True, False])
def test_a_route_that_has_worked_after_a_retry_is_tried_first(have_met):
    world = changed({STREAM}, have_met=have_met)
    assert routes_to_b(world, 1.5 * RETRY)[:2] == [DATAGRAM, STREAM]
    assert next_route(world) == STREAM


def test_a_slow_stream_with_many_entries_is_tried_first_if_nothing_else_has_worked():
    world = changed((), MANY)
    stream, _ = for_b(world.run_for(1.5 * RETRY))
    world.respond(stream)
    assert next_route(world) == STREAM


def test_the_route_of_a_peers_own_request_is_not_taken_to_carry_ours():
    world = changed(())
    datagram, _ = for_b(world.run_for(1.5 * RETRY))
    world.deliver(encode(datagram.message))
    world.service.news_untrusted(world.message("b", "a"), "c")
    assert next_route(world) == DATAGRAM


def test_a_relayed_response_that_overtakes_a_large_stream_does_not_count_against_direct_routes():
    world = changed((), MANY)
    stream, relayed = for_b(world.run_for(1.5 * RETRY))
    world.respond(relayed)
    assert not world.needs_relay("b")
    world.respond(stream)
    assert next_route(world) == DATAGRAM


def test_a_first_response_through_a_relay_does_not_count_against_direct_routes():
    world = changed((), have_met=False)
    *_, relayed = for_b(world.run_for(3.5 * RETRY))
    assert relayed.route == RELAY
    world.respond(relayed)
    assert not world.needs_relay("b")
    assert next_route(world) == DATAGRAM


def test_a_late_direct_response_does_not_show_that_a_peer_needs_no_relay():
    world = changed({RELAY})
    datagram, _, _ = for_b(world.run_for(1))
    assert world.needs_relay("b")
    world.respond(datagram)
    assert world.needs_relay("b")


def test_a_late_direct_response_is_not_taken_for_that_of_the_relay():
    world = changed(())
    datagram, _, relayed = for_b(world.run_for(3.5 * RETRY))
    assert relayed.route == RELAY
    world.respond(datagram)
    assert not world.needs_relay("b")


def test_members_at_rest_notice_that_the_direct_route_has_recovered():
    world = changed({RELAY})
    world.run_for(1)
    assert world.needs_relay("b")
    world.routes["b"] = {DATAGRAM, RELAY}
    world.run_for(service.ROUTE_SECONDS + 2 * RECHECK_SECONDS)
    assert not world.needs_relay("b")


@pytest.mark.parametrize("routes_to_d", [(), (RELAY,)], ids=["silent", "relayed"])
def test_every_second_relay_is_responsive_and_the_others_may_be_any(routes_to_d):
    world = changed((), names="abcd")
    world.routes["d"] = set(routes_to_d)
    world.run_for(1)  # by now, the first relay has been tried, and "d" has shown its fault
    relays = [request.next_hop for request in for_b(world.run_for(60)) if request.route == RELAY]
    assert set(relays[0::2]) == {"c", "d"}
    assert set(relays[1::2]) == {"c"}


def test_a_member_that_has_never_sent_a_message_is_no_relay():
    world = changed((), have_met=False)
    world.routes["c"].clear()
    assert RELAY not in routes_to_b(world, 10)
