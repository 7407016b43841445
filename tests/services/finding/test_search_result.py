"""The result of a search that has dialled several processes of one host."""

from itertools import permutations
from types import SimpleNamespace

import pytest

from tests.clocks import START
from tests.services.finding.table import beacon_of, knowing
from trio_gossip import Address, JoinResult, NameTakenError, RemoteProtocolError
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.refusals import refusal_error
from trio_gossip._model.seeds import member_ports
from trio_gossip.codec._beacon import Beacon, Kinship
from trio_gossip.services._finding.peers import Peers
from trio_gossip.services._finding.place import Place
from trio_gossip.services._finding.search import Search
from trio_gossip.services._finding.survey import SurveyPlan

HOST = "10.0.0.2"
PORTS = member_ports()[:2]
JOINED = JoinResult(HOST, Address(HOST, PORTS[0]), 1)
TAKEN = JoinResult(HOST, error=NameTakenError("the name is taken"))
FAILED = JoinResult(HOST, error=RemoteProtocolError("wrong key"))


def result_of(dials):
    """Search a host with two processes that do not know each other, and whose dials end so."""
    local = SimpleNamespace(name="me", address=Address("10.0.0.1", PORTS[0]))
    table = SimpleNamespace(local=local, version=0, cluster_id=b"shop", members=list)
    peers = Peers(table, listens_on=lambda _: False, is_local=lambda _: False)
    search = Search(Place(HOST), peers, SurveyPlan(), is_join=True)
    for port in PORTS:
        search.survey.on_beacon(port, Beacon(Kinship.SAME, True, b"%8d" % port), START)
    for result in dials:
        (port,) = search.advance(START)
        search.on_dial(port, result, START)
    assert search.advance(START) == []
    return search.result(str)


@pytest.mark.parametrize("dials", list(permutations([JOINED, TAKEN])))
def test_a_process_that_does_not_know_the_names_holder_does_not_hide_the_conflict(dials):
    assert result_of(dials) is TAKEN


@pytest.mark.parametrize("dials", list(permutations([JOINED, FAILED])))
def test_any_other_failure_does_not_hide_a_success(dials):
    assert result_of(dials) is JOINED


@pytest.mark.parametrize(
    ("established_ms", "reason", "is_contradictory"),
    [
        (5000, RefusalReason.LEAVING, True),
        (0, RefusalReason.LEAVING, False),
        (5000, RefusalReason.NOT_ADMITTED, False),
    ],
)
def test_a_leave_contradicts_the_beacon_of_an_established_member(
    established_ms, reason, is_contradictory
):
    search = Search(Place(HOST), knowing(), SurveyPlan(), is_join=True)
    search.survey.on_beacon(PORTS[0], beacon_of("a", established_ms=established_ms), START)
    (port,) = search.advance(START)
    search.on_dial(port, JoinResult(HOST, error=refusal_error("refused", reason, "")), START)
    assert search.is_contradictory is is_contradictory
