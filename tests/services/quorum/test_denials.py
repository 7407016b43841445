"""When the answer "no such name" costs a listed host its vote."""

import pytest

from trio_gossip.services._quorum.hosts import ListedHosts

RECORDS = {
    "own": ["10.0.0.1"],
    "web": ["10.0.0.2"],
    "web-alias": ["10.0.0.2"],
    "other": ["10.0.0.3"],
    "10.0.0.4": ["10.0.0.4"],
    "[FD00:0::5]": ["fd00::5"],
    "absent": [],
}


def look_up(hosts, entry, answer):
    hosts.start_lookup(entry)
    hosts.end_lookup(entry, answer, 0.0)


def due_by(hosts, now):
    return {entry for entry in RECORDS if hosts.lookup_due_at(entry, is_silent=False) <= now}


def votes(hosts, entry):
    return any(entry in machine.entries and machine.addresses for machine in hosts.machines)


@pytest.fixture
def hosts():
    hosts = ListedHosts(RECORDS, "10.0.0.1".__eq__)
    for entry, addresses in RECORDS.items():
        look_up(hosts, entry, addresses)
    return hosts


@pytest.mark.parametrize("name", ["own", "web"])
@pytest.mark.parametrize("last_answer", [[], None])
def test_a_deleted_name_loses_its_vote_without_a_pause(hosts, name, last_answer):
    look_up(hosts, name, [])
    assert "other" in due_by(hosts, 0)
    look_up(hosts, "other", RECORDS["other"])
    assert name in due_by(hosts, 0)
    look_up(hosts, name, last_answer)
    assert not votes(hosts, name)
    assert not due_by(hosts, 1)


@pytest.mark.parametrize("entry", ["own", "web-alias", "10.0.0.4", "[FD00:0::5]", "absent"])
def test_only_the_name_of_another_host_shows_that_dns_works(hosts, entry):
    look_up(hosts, "web", [])
    look_up(hosts, entry, RECORDS[entry])
    look_up(hosts, "web", [])
    assert votes(hosts, "web")


def test_temporary_failures_cost_no_vote_although_other_names_resolve(hosts):
    look_up(hosts, "web", None)
    look_up(hosts, "other", RECORDS["other"])
    look_up(hosts, "web", None)
    assert votes(hosts, "web")


def test_an_answer_from_before_an_outage_costs_no_vote(hosts):
    hosts.start_lookup("other")
    look_up(hosts, "web", [])
    assert "other" not in due_by(hosts, 100)
    hosts.end_lookup("other", RECORDS["other"], 0.0)
    look_up(hosts, "web", [])
    assert votes(hosts, "web")
    assert "other" in due_by(hosts, 0)


def test_the_end_of_an_outage_costs_no_vote_although_a_slow_lookup_still_fails(hosts):
    look_up(hosts, "web", [])
    hosts.start_lookup("web")
    look_up(hosts, "other", RECORDS["other"])
    hosts.start_lookup("own")
    hosts.end_lookup("web", [], 0.0)
    assert votes(hosts, "web")
    look_up(hosts, "web", RECORDS["web"])
    assert votes(hosts, "web")
    assert not due_by(hosts, 1)


def test_further_answers_do_not_put_off_the_loss_of_a_vote(hosts):
    look_up(hosts, "web", [])
    look_up(hosts, "other", RECORDS["other"])
    hosts.start_lookup("web")
    look_up(hosts, "other", RECORDS["other"])
    hosts.end_lookup("web", [], 0.0)
    assert not votes(hosts, "web")


@pytest.mark.parametrize("answer", [[], None])
def test_in_an_outage_each_name_is_looked_up_once_a_second(hosts, answer):
    look_up(hosts, "web", [])
    assert due_by(hosts, 0) == {"other", "web-alias"}
    for name in ("other", "web-alias", "web"):
        look_up(hosts, name, answer)
    assert not due_by(hosts, 0.9)
    assert due_by(hosts, 1) == {"own", "web", "web-alias", "other", "absent"}
