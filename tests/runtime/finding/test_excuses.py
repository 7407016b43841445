"""The histories of start-up notice a warning that no fault explains."""

import random

import pytest

from tests.runtime.finding.excuses import (
    AFTERMATH_SECONDS,
    ISOLATED,
    SECOND_ADDRESSES,
    VIRTUAL_ADDRESS,
    Excuse,
    Excuses,
    Fault,
)
from tests.runtime.finding.histories import SCENES, BrokenPromiseError, History
from tests.runtime.finding.site import HOSTS, Worker, open_site

HIT, HEALTHY, THIRD = HOSTS
WORKERS = {"shop-1": HIT, "shop-10": HEALTHY, "shop-11": THIRD, "blog-12": HEALTHY}


def declared_failed_by(accuser):
    return f"{accuser} has declared this member failed: no answer from {HEALTHY}:7946"


def excuses_after(scene):
    excuses = Excuses("addresses", has_keys=True)
    for name, host in WORKERS.items():
        app, _ = name.split("-")
        excuses.workers[name] = Worker(name, host, {"cluster": app}, started_at=0.0)
    excuses.faults.append(Fault(scene, "shop", {HIT}, apps_hit={"shop"}, ended_at=0.0))
    return excuses


@pytest.mark.slow
@pytest.mark.parametrize("scene", ["start", "closed_firewall"])
async def test_a_history_catches_a_false_failure_on_a_healthy_host(gossip_network, scene):
    async with open_site(gossip_network) as site:
        history = History(site, random.Random(0), ["addresses"])
        history.launch("shop", HIT, 1)
        [accused] = history.launch("shop", HEALTHY, 1)
        [accuser] = history.launch("shop", THIRD, 1)
        await history.become_ready(site.workers, needs_flag=False)
        await history.play_scene(scene, "shop", HIT)
        history.check_warnings()

        site.warnings[accused.name].append(declared_failed_by(accuser.name))
        with pytest.raises(BrokenPromiseError, match=r"noisy: .* declared this member failed"):
            history.check_warnings()


@pytest.mark.parametrize("scene", SCENES)
def test_no_fault_excuses_a_failure_between_two_other_hosts(scene):
    assert excuses_after(scene).judge("shop-10", declared_failed_by("shop-11")) is None


def test_the_two_sides_of_a_partition_may_declare_each_other_failed():
    excuses = excuses_after("partition")
    excuses.judge("shop-1", declared_failed_by("shop-10"))
    excuses.judge("shop-10", declared_failed_by("shop-1"))
    excuses.judge("shop-11", declared_failed_by("shop-1"))
    assert excuses.counts == {Excuse.HOST_HIT: 1, Excuse.NAMES_HIT_HOST: 2}


def test_a_healthy_host_may_relay_a_failure_that_a_cut_off_worker_has_declared():
    excuses = excuses_after("partition")
    excuses.faults[0].declared_failed.add("shop-10")
    assert excuses.judge("shop-10", declared_failed_by("shop-11")) is Excuse.RELAYED_FAILURE
    assert excuses.judge("shop-11", declared_failed_by("shop-10")) is None


def test_a_fault_excuses_only_its_own_kinds_of_warning():
    assert excuses_after("locked_store").judge("shop-1", ISOLATED) is None


@pytest.mark.parametrize("address", [HIT, SECOND_ADDRESSES[HIT], VIRTUAL_ADDRESS])
def test_a_healthy_host_may_report_any_address_of_a_host_with_a_fault(address):
    excuse = excuses_after("wrong_key").judge("shop-10", f"{address}:7946 does not know our key")
    assert excuse is Excuse.NAMES_HIT_HOST


def test_only_the_peers_of_cut_off_workers_may_feel_isolated():
    excuses = excuses_after("partition")
    assert excuses.judge("shop-10", ISOLATED) is Excuse.PEERS_CUT_OFF
    assert excuses.judge("blog-12", ISOLATED) is None


def test_a_fault_excuses_nothing_after_its_aftermath():
    excuses = excuses_after("partition")
    excuses.forget_old_faults(AFTERMATH_SECONDS - 1)
    assert excuses.judge("shop-1", ISOLATED) is Excuse.HOST_HIT
    excuses.forget_old_faults(AFTERMATH_SECONDS)
    assert excuses.judge("shop-1", ISOLATED) is None
