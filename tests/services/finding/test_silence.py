"""Which seeds a member reports as silent or as vacant."""

import pytest

from tests.clocks import START
from tests.services.finding.table import (
    ELSEWHERE,
    HERE,
    LOOPBACK,
    SEED,
    Table,
    is_loopback,
    knowing,
)
from trio_gossip import Address
from trio_gossip.services._finding.peers import Peers
from trio_gossip.services._finding.silence import GRACE_SECONDS, VACANT_SECONDS, Silence


def silence_of(peers, *hosts):
    silence = Silence(peers)
    silence.set_seeds({host: [Address(host, 0)] for host in hosts}, START)
    return silence


def test_a_host_whose_member_joined_before_it_became_a_seed_is_not_vacant():
    silence = silence_of(knowing(early=SEED), SEED, ELSEWHERE)
    assert silence.mark_vacant(silence.overdue(START + VACANT_SECONDS)) == [ELSEWHERE]


@pytest.mark.parametrize(("has_ended", "silent"), [(True, [ELSEWHERE]), (False, [SEED, ELSEWHERE])])
def test_only_a_host_whose_member_has_ended_is_excused(has_ended, silent):
    silence = silence_of(knowing(), SEED, ELSEWHERE)
    silence.record_member(SEED)
    silence.lose_last_host(START, has_ended=has_ended)
    assert silence.silent(START + GRACE_SECONDS) == silent


def test_an_unresolved_name_is_silent_or_vacant_but_never_both():
    peers = knowing()
    silence = Silence(peers)
    silence.set_seeds({"web": []}, START)
    report = ["web (it does not resolve)"]
    assert (silence.silent(START + GRACE_SECONDS), silence.vacant()) == (report, [])
    peers.update(peers.table.put("peer", ELSEWHERE))
    assert (silence.silent(START + GRACE_SECONDS), silence.vacant()) == ([], report)


def test_only_addresses_of_the_ip_version_in_use_become_vacant():
    silence = Silence(knowing(peer=SEED))
    silence.set_seeds({"web": [Address(host, 0) for host in (SEED, ELSEWHERE, "fd00::2")]}, START)
    assert silence.overdue(START + VACANT_SECONDS) == [("web", Address(ELSEWHERE, 0))]


def test_a_bound_member_behind_nat_reports_neither_its_machine_nor_its_advertised_address():
    peers = Peers(Table(), listens_on=lambda _: False, is_local=is_loopback)
    assert silence_of(peers, LOOPBACK, HERE, SEED).silent(START + GRACE_SECONDS) == [SEED]


def test_a_seed_is_no_longer_silent_once_this_member_has_moved_to_its_address():
    peers = knowing()
    silence = silence_of(peers, HERE, SEED)
    assert silence.silent(START + GRACE_SECONDS) == [SEED]
    peers.update(peers.table.put("me", SEED))
    assert silence.silent(START + GRACE_SECONDS) == [HERE]
