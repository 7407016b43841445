"""A seed without members is logged once, and a healthy start logs nothing."""

import pytest
import trio

from tests.runtime.finding.site import HOSTS, is_whole, until
from tests.tiers import first_in_ci
from trio_gossip import Address
from trio_gossip._model.events import JoinResult
from trio_gossip._runtime.join import Joiner

ONE, TWO, THREE = HOSTS

pytestmark = pytest.mark.long


@pytest.fixture
def vacant_seconds(monkeypatch):
    """Shorten the time after which a seed is vacant, and return it."""
    seconds = 10
    monkeypatch.setattr("trio_gossip.services._finding.silence.VACANT_SECONDS", seconds)
    return seconds


def vacant(worker):
    """Return the seeds at which the worker has found no member."""
    return worker.member._joiner.finder.finding.silence.vacant()


@pytest.mark.parametrize(
    "join",
    first_in_ci(2, [HOSTS, [f"{each}:7946" for each in HOSTS], ["web"]]),
    ids=["hosts", "hosts with ports", "one name for all hosts"],
)
async def test_a_seed_behind_a_firewall_is_logged_once_although_another_host_is_known(
    site, join, vacant_seconds
):
    site.network.set_name("web", *HOSTS)
    with site.network.isolate(THREE):
        one, _, _ = (site.launch(host, join=join)[0] for host in HOSTS)
        await trio.sleep(2 * (vacant_seconds + 25))  # each report would follow a last dial
        (text,), (seed,) = site.warnings[one.name], vacant(one)
        assert seed in text
        assert THREE in seed
        assert TWO not in text
        assert (one.trouble, one.member.statistics().silent_seeds) == (None, 0)
    assert await until(lambda: is_whole(site.workers), 90)
    assert vacant(one) == []


@pytest.mark.parametrize("port", ["", ":7946"], ids=["without a port", "with a port"])
async def test_a_seed_whose_member_advertises_another_address_is_not_vacant(
    site, port, vacant_seconds
):
    """The seed is a virtual address that forwards to TWO, as that of a Kubernetes Service does."""
    site.network.add_host("10.96.0.1")
    await site.start(TWO)
    (worker,) = await site.start(ONE, join=[TWO, "10.96.0.1" + port])
    site.network.virtual_address("10.96.0.1", TWO)
    await trio.sleep(vacant_seconds + 30)
    assert (vacant(worker), site.warnings) == ([], {})


async def test_a_host_that_has_left_and_an_unused_ip_version_are_not_vacant(site, vacant_seconds):
    site.network.set_name("web", *HOSTS)
    one, _, three = [(await site.start(host, join=["web"]))[0] for host in HOSTS]
    await site.stop([three])
    await trio.sleep(vacant_seconds + 30)
    assert (vacant(one), site.warnings) == ([], {})
    silence, six = one.member._joiner.finder.finding.silence, Address("fd00::2", 0)
    silence.set_seeds({"web": [Address(TWO, 0), six], "other": [six]}, 0.0)  # the kit lacks IPv6
    # "web" has a member at its IPv4 address, whereas "other" has only the silent IPv6 address.
    assert silence.overdue(90.0) == [("other", six)]


async def test_a_bound_member_does_not_report_another_address_of_its_host(site):
    """Debian resolves a host's own name to 127.0.1.1, where this member does not listen."""
    site.network.set_name("myself", "127.0.1.1")
    (worker,) = await site.start(ONE, bind=ONE, join=["myself"])
    await trio.sleep(15)
    assert (worker.trouble, site.warnings) == (None, {})


async def test_a_slow_link_is_not_reported_as_a_blocked_port(site):
    site.network.slow(0.15)
    await site.start(ONE, profile="wan")
    await site.start(TWO, 4, join=[ONE], profile="wan")
    assert not await until(lambda: any(w.trouble == "hard to reach" for w in site.workers), 90)
    assert is_whole(site.workers)


async def test_the_successor_of_a_killed_worker_does_not_warn_of_its_own_cluster(site):
    """Without a seed, the successor forms a new cluster, and refuses exchanges with the old."""
    await site.start(ONE, 2)
    await site.stop(await site.start(TWO, join=[ONE]), is_crash=True)
    await trio.sleep(10)
    (new,) = await site.start(TWO)
    assert await until(lambda: new.member.statistics().engine.counters.get("refused_cluster"), 90)
    assert site.warnings[new.name] == []


@pytest.mark.parametrize(
    "writes_later",
    [False, True],
    ids=["the store has every write", "a write after the store has stopped"],
)
async def test_the_last_member_warns_only_of_keys_that_no_store_has(site, writes_later):
    (stored,) = await site.start(ONE, store="gossip.db")
    (last,) = await site.start(TWO, join=[ONE])
    last.member.shared.set("flag", b"1")
    assert await until(lambda: stored.member.shared.get("flag"))
    await site.stop([stored])
    if writes_later:
        last.member.shared.set("flag", b"2")
    await site.stop([last])
    assert any("be lost" in text for text in site.warnings[last.name]) == writes_later


async def test_a_search_of_the_own_host_without_an_error_is_not_logged(site, monkeypatch):
    async def join_neighbours(self):
        await trio.lowlevel.checkpoint()
        return JoinResult(ONE)

    monkeypatch.setattr(Joiner, "join_neighbours", join_neighbours)
    await site.start(ONE)
    assert site.warnings == {}
