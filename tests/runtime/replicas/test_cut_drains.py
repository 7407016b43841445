"""What a drain that is cut off says about a replica."""

import pytest
import trio

from tests.drivers import driver_of
from tests.runtime.replicas.deployment import deploy, replica_warnings
from tests.runtime.replicas.losses import Excuse, false_reports, lost_writes, unreported_losses
from tests.runtime.replicas.stops import Stop, Stops
from tests.runtime.replicas.workers import play_on_hosts

pytestmark = pytest.mark.long

CAUSE = (
    "the drain was cut off, and no member that stays is known to have them;"
    " if the drain ran out of time, shorten the unfinished work or raise drain_timeout"
)


def play(*stops, save=True):
    return Stops(0, stops, save=save, writes=3).play()


def risks(caplog):
    return [text for text in replica_warnings(caplog) if "may lose" in text]


def add_hanging_work(process):
    driver_of(process.cluster).features.draining.add_intake("chores", lambda: 1)


async def begin_leave(process):
    with trio.move_on_after(0.01):  # the drain goes on without its caller
        await process.cluster.leave()


@pytest.mark.parametrize(
    ("save", "loss"),
    [(True, "the changes since its last save"), (False, "the changes that only this member has")],
)
def test_the_last_holder_says_what_it_may_lose_if_the_last_flush_is_skipped(save, loss):
    history = play(Stop("skip all"), save=save)
    assert history.accounts[0].reports == [f"replica 'words' may lose {loss}: {CAUSE}"]


def test_a_write_that_is_answered_just_before_the_cut_is_saved():
    # On a slow link, the cut can come before the answer.
    histories = [Stops(seed, [Stop("block")], save=True, writes=0).play() for seed in range(4)]
    assert any(history.saved for history in histories)
    for history in histories:
        assert history.saved == history.accounts[0].answered


@pytest.mark.parametrize(
    "stops",
    [
        pytest.param([Stop("leave"), None], id="a holder stays"),
        *(pytest.param([Stop(how)], id=how) for how in ("leave", "block", "error", "sigterm")),
        pytest.param([Stop("block", has_rejoined=True)], id="after a rejoin"),
        pytest.param([Stop("skip work")], id="only the work is skipped"),
        pytest.param([Stop("block", hangs=False)], id="no call hangs"),
    ],
)
def test_a_stop_without_a_risk_is_quiet(stops):
    history = play(*stops)
    assert not lost_writes(history.accounts, history.saved)
    assert not history.accounts[0].reports


def test_holders_that_stop_together_do_not_rely_on_each_other():
    history = play(Stop("block"), Stop("block"), save=False)
    assert all(account.reports for account in history.accounts)


@pytest.mark.parametrize("heir", [Stop("sigterm", 4.5, hangs=False), Stop("kill", 4.5)])
def test_an_heir_that_has_gone_does_not_count(heir):
    history = Stops(0, [Stop("block"), heir], save=False, writes=0).play()
    assert history.accounts[0].reports


def test_a_save_before_a_rejoin_does_not_count():
    assert play(Stop("skip all", has_rejoined=True)).accounts[0].reports


def test_the_last_holder_warns_again_just_after_a_rejoin():
    history = play(Stop("sigterm", has_rejoined=True), save=False)
    assert history.accounts[0].reports == [
        "replica 'words' stops, and no other member has taken its state"
    ]


def test_the_last_flush_notices_an_heir_that_is_killed_at_the_last_moment():
    history = play(Stop("block"), Stop("kill", 7.99), save=False)
    assert lost_writes(history.accounts, history.saved)
    assert not unreported_losses(history.accounts, history.saved)


def test_an_heir_that_is_killed_just_before_the_last_flush_is_skipped_goes_unnoticed():
    history = play(Stop("skip all"), Stop("kill", 5.99), save=False)
    excuses = unreported_losses(history.accounts, history.saved)
    assert set(excuses.values()) == {Excuse.HEIR_ENDS_UNNOTICED}


def test_a_drain_that_is_cut_before_it_has_asked_warns_although_a_holder_stays():
    history = Stops(0, [Stop("skip all", cut_after=1), None], save=False, writes=0).play()
    assert false_reports(history.accounts) == {"h0": Excuse.NO_TIME_TO_ASK}


def test_a_third_holder_is_not_known_to_have_the_state_of_an_heir_that_has_left():
    heir = Stop("sigterm", 4.5, hangs=False)
    excuses = []
    for others in ([heir, None], [None, heir]):  # the ranking makes one of them the heir
        history = Stops(0, [Stop("skip all"), *others], save=False, writes=0).play()
        excuses += false_reports(history.accounts).values()
    assert excuses == [Excuse.HEIR_IS_GONE]


@pytest.mark.parametrize("fault", ["restart", "suspect"])
async def test_an_heir_in_doubt_does_not_count(gossip_network, caplog, fault):
    async with deploy(gossip_network) as site:
        site.settings["drain_timeout"] = 60
        a, _ = await site.holders("a", "b")
        add_hanging_work(a)
        await begin_leave(a)
        await trio.sleep(31)
        if fault == "restart":
            await gossip_network.restart("b")
            await site.until(lambda: len(a.cluster.members()) == 2)
            await trio.sleep(5)
        else:
            gossip_network.pause("b")
            await site.until(lambda: a.cluster.member("b").state.name == "SUSPECT")
        assert a.cluster.member("b").is_active
        driver_of(a.cluster).features.draining.cut_short(outputs=True)
        await site.until(lambda: risks(caplog))


async def test_an_heir_that_does_not_confirm_the_last_flush_does_not_count(gossip_network, caplog):
    async with deploy(gossip_network) as site:
        a, _ = await site.holders("a", "b")
        await site.bystander("c")
        add_hanging_work(a)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(site.terminate, a)
            await trio.sleep(7.9)
            gossip_network.cut("a", "b")
        assert risks(caplog)


async def test_a_rejoin_calls_the_drain_off_and_forgets_its_heir(gossip_network, caplog):
    async with deploy(gossip_network) as site:
        a, _ = await site.holders("a", "b")
        add_hanging_work(a)
        await begin_leave(a)
        await trio.sleep(5)
        await a.cluster.join(["b"])
        await trio.sleep(10)
        assert not risks(caplog)

        await begin_leave(a)
        await trio.sleep(1)
        driver_of(a.cluster).features.draining.cut_short(outputs=True)
        await site.until(lambda: risks(caplog))


def test_a_last_save_counts_although_the_search_for_an_heir_is_cut_off(caplog):
    async def scene(hosts):
        worker = await hosts.start("a1", settings={"drain_timeout": 1})
        await hosts.start("b1")
        hosts.network.pause("b1")
        await hosts.site.terminate(worker)
        assert "cut off unfinished work (replica 'words'" in caplog.text
        assert not risks(caplog)

    play_on_hosts(scene)


async def test_a_replica_that_has_finished_its_flush_warns_only_once(gossip_network, caplog):
    async with deploy(gossip_network) as site:
        (a,) = await site.holders("a")
        driver_of(a.cluster).features.draining.add_output("chores", lambda: 1, trio.sleep_forever)
        await a.cluster.leave()
        assert "cut off unfinished work (chores: 1)" in caplog.text
        assert replica_warnings(caplog) == [
            "replica 'words' stops, and no other member has taken its state"
        ]
