"""The decisions of the seed ``lan+broadcast``."""

import random

import pytest

from tests.services.finding.table import FIRST, HERE, SECOND, SEED, beacon_of, knowing
from trio_gossip import Address, Config, ConfigError, LocalProtocolError, MemberState
from trio_gossip._model.seeds import LAN, parse_seed
from trio_gossip.codec._beacon import Kinship
from trio_gossip.services._finding import lan
from trio_gossip.services._finding.lan import Sweep, has_turn
from trio_gossip.services._finding.silence import Silence

THERE = Address(SEED, FIRST)


def begun(peers=None):
    sweep = Sweep(peers or knowing(), random.Random(0), 10.0)
    sweep.next_query()
    return sweep


def hear(sweep, count, **changes):
    """Return how many of some responders are dialled at once."""
    return sum(
        sweep.on_response(Address(f"10.1.0.{number}", FIRST), beacon_of(str(number), **changes))
        for number in range(count)
    )


def test_a_silent_network_is_asked_often_and_for_the_whole_patience():
    pauses = list(iter(Sweep(knowing(), random.Random(0), 10.0).next_query, None))
    assert len(pauses) == lan.QUERIES
    assert sum(pauses) == pytest.approx(10.0)


def test_a_crowd_is_asked_seldom_but_several_times():
    sweep = begun()
    hear(sweep, 100, established_ms=0)
    pauses = list(iter(sweep.next_query, None))
    assert lan.FEWEST_QUERIES <= len(pauses) <= lan.FEWEST_QUERIES + 1
    assert sum(pauses) == pytest.approx(9.8)


def test_an_established_member_is_dialled_once_and_does_not_end_the_sweep():
    sweep = begun()
    assert sweep.on_response(THERE, beacon_of("a"))
    assert sweep.next_query() is not None
    assert not sweep.on_response(THERE, beacon_of("a"))
    assert sweep.targets() == []


def test_a_starting_member_is_dialled_only_once_it_is_established():
    sweep = begun()
    assert not sweep.on_response(THERE, beacon_of("a", established_ms=0))
    assert sweep.targets() == [THERE]
    assert sweep.on_response(THERE, beacon_of("a"))


def test_each_query_leads_to_a_few_more_dials():
    sweep = begun()
    assert hear(sweep, 20) == lan.DIALS_PER_QUERY
    sweep.next_query()
    assert hear(sweep, 20) == lan.DIALS_PER_QUERY
    assert len(sweep.targets()) == lan.TARGETS_MAX


@pytest.mark.parametrize("beacon", [beacon_of("me"), beacon_of("a", kinship=Kinship.COMPATIBLE)])
def test_neither_this_process_nor_another_cluster_counts(beacon):
    sweep = begun()
    assert not sweep.on_response(THERE, beacon)
    assert not sweep.has_found


def test_a_process_on_two_networks_is_one_target():
    sweep = begun()
    for host in (SEED, "10.1.0.2"):
        sweep.on_response(Address(host, FIRST), beacon_of("a", established_ms=0))
    assert len(sweep.targets()) == 1


def test_the_responders_are_bounded(monkeypatch):
    monkeypatch.setattr(lan, "RESPONDERS_MAX", 2)
    sweep = begun()
    hear(sweep, 5, established_ms=0)
    assert len(sweep.targets()) == 2


def test_strangers_come_before_moved_members_and_a_known_neighbour_is_no_target():
    sweep = begun(knowing(stayed="10.0.0.4", moved="10.0.0.5", neighbour=HERE))
    hosts = {"stayed": "10.0.0.4", "moved": "10.0.0.6", "neighbour": HERE, "new": "10.0.0.7"}
    for name, host in hosts.items():
        sweep.on_response(Address(host, SECOND), beacon_of(name, established_ms=0))
    assert [target.host for target in sweep.targets()] == ["10.0.0.7", "10.0.0.6", "10.0.0.4"]


@pytest.mark.parametrize(
    ("is_first", "state", "is_dialled"),
    [
        (True, MemberState.ALIVE, True),
        (False, MemberState.ALIVE, False),
        (False, MemberState.LEFT, True),
    ],
)
def test_a_known_neighbour_is_dialled_only_to_start_or_to_come_back(is_first, state, is_dialled):
    peers = knowing(neighbour=HERE)
    peers.table.put("me", HERE, state=state)
    sweep = Sweep(peers, random.Random(0), 10.0, is_first=is_first)
    sweep.next_query()
    assert sweep.on_response(Address(HERE, SECOND), beacon_of("neighbour")) is is_dialled


def test_members_share_the_periodic_sweeps_unless_they_are_isolated():
    peers = knowing(**{f"m{number}": SEED for number in range(19)})
    rng = random.Random(0)
    turns = sum(has_turn(peers, rng) for _ in range(1000))
    assert turns * 20 / 1000 == pytest.approx(lan.ASKERS, rel=0.3)
    peers.table.is_isolated = True
    assert all(has_turn(peers, rng) for _ in range(20))


def test_a_member_that_has_left_does_not_ask():
    peers = knowing()
    assert has_turn(peers, random.Random(0))
    peers.table.put("me", HERE, state=MemberState.LEFT)
    assert not has_turn(peers, random.Random(0))


def test_the_seed_without_targets_is_silent_but_never_vacant():
    for peers, silent in ((knowing(), [LAN]), (knowing(a=SEED), [])):
        silence = Silence(peers)
        silence.set_seeds({LAN: []}, 0.0)
        assert silence.silent(100.0) == silent
        assert silence.vacant() == []


def test_a_responder_that_has_gone_before_it_was_joined_is_not_vacant():
    silence = Silence(knowing(a=SEED))
    silence.set_seeds({LAN: [Address("10.9.9.9", FIRST)]}, 0.0)
    assert silence.overdue(100.0) == []


def test_the_letter_case_of_the_seed_does_not_matter():
    assert parse_seed("LAN+Broadcast") == parse_seed(LAN)
    assert parse_seed(LAN).name_error is None


@pytest.mark.parametrize("text", ["lan+broadcast:7946", "dns+LAN+broadcast", "lan+multicast"])
def test_a_variation_of_the_seed_is_rejected(text):
    with pytest.raises(LocalProtocolError, match=r"must be just lan\+broadcast"):
        parse_seed(text)


def test_the_seed_is_no_host_of_a_quorum():
    with pytest.raises(ConfigError, match="is only a seed"):
        Config(name="a", quorum=["web-1", LAN])
