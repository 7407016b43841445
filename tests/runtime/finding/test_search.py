"""Workers on simulated hosts find their cluster, and only their cluster."""

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.finding.site import HOSTS, KEY, WRONG_KEY, is_whole, until
from trio_gossip._model.failures import RefusalReason
from trio_gossip.engine._anti_entropy.sessions import PushPullResponder

ONE, TWO, THREE = HOSTS


def dials(site, worker):
    """Return the addresses that a worker has tried to connect to."""
    return [each[3] for each in site.network.trace if each[1:3] == ("dial", worker.name)]


@pytest.mark.long
async def test_workers_that_start_together_take_a_port_each_and_form_one_cluster(site):
    workers = await site.start(ONE, 3)
    assert await until(lambda: is_whole(workers))
    assert sorted(each.member.local.address.port for each in workers) == [7946, 17946, 17947]
    assert not site.warnings


@pytest.mark.long
async def test_a_seed_means_a_member_on_any_port_behind_another_cluster(site):
    bank = await site.start(ONE, 3, cluster="bank", key=WRONG_KEY)
    (first,) = await site.start(ONE)
    (second,) = await site.start(TWO, join=[ONE])
    assert second.view == {first.name, second.name}
    assert await until(lambda: is_whole(bank))
    assert not site.warnings


@pytest.mark.long
async def test_a_new_worker_connects_the_groups_of_its_host(site):
    bank = await site.start(ONE, cluster="bank")
    workers = await site.start(ONE)
    await site.stop(bank)
    workers += await site.start(ONE, bind="0.0.0.0:7946")  # with a fixed port, it does not search
    await trio.sleep(3)
    assert not is_whole(workers)
    workers += await site.start(ONE)
    assert await until(lambda: is_whole(workers))


@pytest.mark.parametrize("strangers", [0, 1])
async def test_a_seed_that_starts_later_is_found(site, strangers):
    await site.start(ONE, strangers, cluster="bank")
    workers = await site.start(TWO, join=[ONE])
    assert workers[0].member.is_ready
    await trio.sleep(10)
    workers += await site.start(ONE)
    assert await until(lambda: is_whole(workers), 10)


async def test_a_member_without_beacons_is_found_on_a_fallback_port(site):
    await site.start(ONE, cluster="bank")
    old = await site.start_without_beacons(ONE)
    (new,) = await site.start(TWO, join=[ONE])
    assert old.name in new.view


@pytest.mark.long
async def test_a_member_queries_nobody_without_seeds_or_once_it_has_joined(site):
    (a,), (b,) = await site.start(ONE), await site.start(TWO, join=[ONE])
    (lone,) = await site.start(TWO, cluster="other", join=[THREE])
    before = site.queries(b), site.queries(lone)
    await trio.sleep(40)
    assert (site.queries(a), site.queries(b)) == (0, before[0])
    assert site.queries(lone) > before[1]


@pytest.mark.long
async def test_a_host_that_is_down_is_dialled_on_one_port_only(site):
    site.network.isolate(ONE)
    (worker,) = await site.start(TWO, join=[ONE])
    await worker.member.wait_ready()
    assert set(dials(site, worker)) == {ONE}


@pytest.mark.long
async def test_a_seed_with_a_port_means_that_port_only(site):
    await site.start(ONE, cluster="bank")
    await site.start(ONE)
    (worker,) = await site.start(TWO, join=[f"{ONE}:7946"])
    assert "belongs to the cluster 'bank'" in str(worker.error)


@pytest.mark.long
async def test_a_worker_on_loopback_is_found_only_from_its_own_host(site):
    near = await site.start(ONE, 2, bind="127.0.0.1")
    (far,) = await site.start(TWO, join=[ONE])
    await trio.sleep(5)
    assert is_whole(near)
    assert far.view == {far.name}


@pytest.mark.long
async def test_the_port_of_a_failed_member_is_left_alone_once_a_stranger_has_it(site):
    (a,) = await site.start(ONE)
    await site.stop(await site.start(TWO, join=[ONE]), is_crash=True)
    assert await until(driver_of(a.member).engine.lost_addresses)
    await site.start(TWO, cluster="bank")
    assert await until(lambda: not driver_of(a.member).engine.lost_addresses(), 10)


@pytest.mark.long
@pytest.mark.parametrize("other", [{"cluster": "bank"}, {"label": "staging"}])
async def test_the_first_member_of_a_second_application_is_ready_at_once(site, other):
    await site.start(ONE, join=[ONE])
    (worker,) = await site.start(ONE, key=WRONG_KEY, join=[ONE, TWO], **other)
    assert (worker.member.is_ready, worker.trouble, worker.view) == (True, None, {worker.name})


# -- refusals ---------------------------------------------------------------------------


async def start_with_two_keys(site, key, other, port):
    """Check that the workers with the other key are kept out, and return both groups."""
    join = [ONE + port, TWO + port]
    good = await site.start(ONE, key=key, join=join)
    wrong = await site.start(TWO, 2, key=other, join=join)
    assert await until(lambda: all(each.trouble == "refused" for each in wrong))
    assert ONE in wrong[0].member.trouble()[1]
    good += await site.start(THREE, key=key, join=join)
    assert await until(lambda: is_whole(good))
    assert wrong[1].view == {each.name for each in wrong}
    assert [each.ready_after for each in wrong] == [None, None]
    return good, wrong


def name_keys(each):
    return each if isinstance(each, str) else type(each).__name__


@pytest.mark.parametrize(
    ("key", "other", "port"),
    [
        (KEY, WRONG_KEY, ":7946"),
        pytest.param(KEY, None, "", marks=pytest.mark.long),
        pytest.param(None, KEY, "", marks=pytest.mark.long),
        pytest.param(None, KEY, ":7946", marks=pytest.mark.long),
    ],
    ids=name_keys,
)
async def test_workers_with_a_wrong_key_are_kept_out(site, key, other, port):
    await start_with_two_keys(site, key, other, port)


@pytest.mark.parametrize(
    ("key", "other", "port"),
    [(KEY, WRONG_KEY, ""), pytest.param(KEY, None, ":7946", marks=pytest.mark.long)],
    ids=name_keys,
)
async def test_workers_with_a_wrong_key_wait_until_the_cluster_is_gone(site, key, other, port):
    good, wrong = await start_with_two_keys(site, key, other, port)
    await site.stop(good, is_crash=True)
    await trio.sleep(50)
    assert [each.ready_after for each in wrong] == [None, None]
    assert await until(lambda: is_whole(wrong) and site.runners, 120)
    assert wrong[0].trouble != "refused"


@pytest.mark.long
@pytest.mark.parametrize("is_reloaded", [False, True])
async def test_a_wrong_key_does_not_take_over_while_the_cluster_restarts(site, is_reloaded):
    good = await site.start(ONE, join=[ONE, TWO])
    wrong = await site.start(TWO, key=WRONG_KEY, join=[ONE, TWO])
    assert await until(lambda: wrong[0].trouble == "refused")
    await site.stop(good)
    await trio.sleep(5)
    if is_reloaded:  # these workers have never been refused themselves
        old, wrong = wrong, await site.start(TWO, 2, key=WRONG_KEY, join=[ONE, TWO])
        await site.stop(old)
    await trio.sleep(15)
    good = await site.start(ONE, join=[ONE, TWO])
    assert await until(lambda: is_whole(good) and good[0].trouble == "refusing", 15)
    assert not any(each.ready_after for each in wrong)


@pytest.mark.long
async def test_both_sides_report_a_wrong_key_until_one_has_gone(site):
    (old,) = await site.start(ONE)
    wrong = await site.start(TWO, key=WRONG_KEY, join=[ONE])
    assert await until(lambda: (old.trouble, wrong[0].trouble) == ("refusing", "refused"), 5)
    assert TWO in old.member.trouble()[1]
    assert any("cannot join this member" in text for text in site.warnings[old.name])
    await site.stop(wrong)
    assert await until(lambda: old.trouble is None)


@pytest.mark.long
async def test_a_member_that_a_firewall_has_refused_is_ready_as_soon_as_it_has_joined(site):
    workers = await site.start(ONE)
    with site.network.firewall(datagrams=True):
        workers += await site.start(TWO, join=[ONE], stream_timeout=2)
        assert await until(lambda: workers[1].trouble == "refused")
    assert await until(lambda: is_whole(workers), 15)


async def test_a_refusal_ends_when_its_host_has_vanished(site):
    await site.start(ONE)
    (wrong,) = await site.start(TWO, key=WRONG_KEY, join=[ONE])
    assert await until(lambda: wrong.trouble == "refused")
    site.network.isolate(ONE)
    await trio.sleep(5)
    assert not wrong.member.is_ready
    assert await until(lambda: wrong.member.is_ready, 120)


@pytest.mark.long
async def test_a_seed_that_is_too_busy_for_beacons_still_holds_a_wrong_key_back(site):
    (good,) = await site.start(ONE)
    site.network.pause(good.name).end_after(1.5)
    (wrong,) = await site.start(TWO, key=WRONG_KEY, join=[ONE])
    assert await until(lambda: wrong.trouble == "refused")
    assert wrong.ready_after is None


@pytest.mark.long
async def test_a_slow_seed_is_not_dialled_again_while_the_join_waits(site):
    (seed,) = await site.start(ONE)
    with site.network.pause(seed.name):
        (worker,) = await site.start(TWO, key=None, join=[f"{ONE}:7946"], start_timeout=2)
        await trio.sleep(5)
        assert site.queries(worker) == 0


@pytest.mark.long
async def test_a_busy_seed_is_not_taken_for_a_split(site, monkeypatch):
    def refuse(self, exchange, frame):
        self._refuse(exchange, RefusalReason.BUSY, "busy")

    with monkeypatch.context() as busy:
        busy.setattr(PushPullResponder, "start", refuse)
        busy.setattr("trio_gossip._runtime.join.BUSY_TIMEOUTS", 0)
        workers = await site.start(ONE) + await site.start(TWO, join=[ONE])
        await trio.sleep(15)
        assert workers[0].member.statistics().engine.counters["exchange_refused_busy"] > 3
    assert "cannot be joined" not in str(site.warnings)
    assert await until(lambda: is_whole(workers))


@pytest.mark.long
async def test_an_outsider_that_was_there_first_cannot_stop_members_with_peers(site):
    await site.start(ONE, key=WRONG_KEY)
    workers = await site.start(TWO) + await site.start(THREE, join=HOSTS)
    assert await until(lambda: workers[1].trouble and is_whole(workers))
    assert workers[1].trouble == "refused"  # the split is reported all the same


@pytest.mark.long
@pytest.mark.parametrize("latency", [0.001, 0.2])  # longer than the first member's head start
async def test_a_lone_member_gives_way_to_an_earlier_one_that_it_finds_later(site, latency):
    with site.network.unresolvable(ONE), site.network.unresolvable(TWO):
        (first,) = await site.start(ONE, join=[TWO])
        await trio.sleep(0.3)
        (second,) = await site.start(TWO, key=WRONG_KEY, join=[ONE])
        assert second.member.is_ready
    site.network.slow(latency)
    assert await until(lambda: not second.member.is_ready)
    await trio.sleep(10)
    assert first.member.is_ready is True
    assert second.member.is_ready is False
