"""Running a job now, forgetting it, and the status that an operator acts on."""

from datetime import datetime

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import JobFailedError, LocalProtocolError, current_job
from trio_gossip._runtime.jobs.commands import TRIGGER

NIGHT = datetime.fromisoformat("2030-01-01 03:00Z")


class Report:
    """A nightly job that takes five seconds, and raises while ``error`` is set."""

    def __init__(self, *members, **options):
        self.runs, self.active, self.error = [], 0, None
        self.handles = [e.add_cron("job", "0 3 * * *", self.run, e, **options) for e in members]

    async def run(self, member):
        assert not self.active
        self.runs.append((member, current_job().period))
        self.active += 1
        try:
            await trio.sleep(5)
        finally:
            self.active -= 1
        if self.error:
            raise self.error


async def come_to_the_night(network, days=0):
    await trio.sleep(1)
    network.set_date(datetime.fromtimestamp(NIGHT.timestamp() + 86_400 * days - 1, NIGHT.tzinfo))
    await trio.sleep(2)


@pytest.fixture
def _evening(gossip_network):
    gossip_network.set_date(datetime.fromisoformat("2029-12-31 20:00Z"))


pytestmark = pytest.mark.usefixtures("_evening")


@pytest.mark.long
@pytest.mark.parametrize("caller", [0, 2])
async def test_a_failed_night_is_run_again_and_the_schedule_stays(gossip_network, three, caller):
    report = Report(*three[:2], tz="UTC")
    report.error = KeyError("customer 7")
    await come_to_the_night(gossip_network)
    assert not three[2].jobs()[0].is_idle
    with pytest.raises(JobFailedError, match=r"on \w raised KeyError: 'customer 7'"):
        await three[caller].trigger_job("job")
    await trio.sleep(1)
    (failed,) = three[2].jobs()
    assert (failed.failures, failed.last_message, failed.is_idle) == (2, "'customer 7'", True)
    assert (failed.last_success, round(failed.unsuccessful_seconds)) == (None, 11)
    assert (failed.schedule, failed.zone) == ("At 03:00 every day", "UTC")
    report.error = None
    status = await three[caller].trigger_job("job")
    assert (status.last_outcome, status.unsuccessful_seconds) == ("succeeded", 0)
    assert round(status.last_success - NIGHT.timestamp()) == 16
    assert status.next_due == failed.next_due == NIGHT.timestamp() + 86_400
    await come_to_the_night(gossip_network, 1)
    assert report.runs == [(three[0], NIGHT.timestamp())] * 3 + [(three[0], status.next_due)]


@pytest.mark.long
async def test_triggers_that_wait_together_share_a_run_and_follow_a_handover(gossip_network, three):
    report = Report(*three)
    await come_to_the_night(gossip_network)
    async with trio.open_nursery() as nursery:
        for each in three[1:]:
            nursery.start_soon(each.trigger_job, "job")
        await trio.sleep(1)
        await three[0].leave()
    assert [member for member, _ in report.runs] == three[:2]


@pytest.mark.long
async def test_a_trigger_that_is_cancelled_while_it_waits_runs_nothing(gossip_network, three):
    report = Report(three[0])
    await come_to_the_night(gossip_network)
    with trio.move_on_after(1):
        await three[1].trigger_job("job")
    await trio.sleep(20)
    assert len(report.runs) == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("trouble", "message"),
    [
        *[("crash", "may or may not have run"), ("timeout", "timed out")],
        *[("removal", "was interrupted"), ("refusal", "has no runner"), ("tag", "has no runner")],
    ],
)
async def test_a_trigger_reports_what_went_wrong(gossip_network, three, nursery, trouble, message):
    options = {"timeout": {"timeout": 2}, "tag": {"tag": "role=none"}}.get(trouble, {})
    report = Report(three[0], **options)
    await trio.sleep(1)

    async def interfere():
        await trio.sleep(1)
        if trouble == "crash":
            await gossip_network.crash(three[0])
        elif trouble == "removal":
            report.handles[0].remove()

    if trouble == "refusal":
        del driver_of(three[0]).features.rpc_server.by_name[TRIGGER]
    nursery.start_soon(interfere)
    with pytest.raises(JobFailedError, match=message):
        await three[1].trigger_job("job")


@pytest.mark.long
async def test_a_wrong_key_is_refused(three):
    three[0].update_tags({"a": "1", "b": "1"})
    three[0].add_singleton("endless", trio.sleep_forever)
    three[1].add_singleton("done", trio.sleep, 0)
    for tag in "ab":
        three[0].add_every("job", 60, trio.sleep, 0, tag=tag)
    await trio.sleep(6)
    refusals = {"jbo": "there is no job", "job": "give a tag: a, b", "endless": "has no schedule"}
    for key, message in (refusals | {"done": "has no schedule"}).items():
        with pytest.raises(LocalProtocolError, match=message):
            await three[1].trigger_job(key)
    assert (await three[1].trigger_job("job", tag="b")).tag == "b"
    with pytest.raises(LocalProtocolError, match="is still offered by"):
        await three[1].forget_job("endless")


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "new", "hint"),
    [
        (None, ["a"], "; that key is offered as another job, with the tag a"),
        ("a", ["b"], "; that key is offered as another job, with the tag b"),
        (
            "a",
            ["b", None],
            "; that key is offered as another job, without a tag and with the tag b",
        ),
        ("a", [], ""),
    ],
)
async def test_triggering_an_old_job_names_the_tags_that_its_key_has_now(three, old, new, hint):
    three[0].update_tags({"a": "1", "b": "1"})
    three[0].add_every("unrelated", 60, trio.sleep, 0, tag="b")
    removed = Report(three[0], tag=old)
    await three[0].trigger_job("job", tag=old)
    removed.handles[0].remove()
    reports = [Report(three[0], tag=tag) for tag in new]
    await trio.sleep(6)

    unknown = "there is no job 'job' with the tag c"  # an old job need not have left a record
    for caller in (three[0], three[2]):
        for tag, text in ((old, "no member offers the job 'job'"), ("c", unknown)):
            with pytest.raises(LocalProtocolError, match=f"^{text}{hint}$"):
                await caller.trigger_job("job", tag=tag)
    assert not any(report.runs for report in reports)


@pytest.mark.long
async def test_a_forgotten_job_is_new_even_when_an_old_store_returns(gossip_network):
    runs = []

    async def migrate():
        runs.append(1)

    async with gossip_network.clusters("a", "b", "c", store="gossip.db") as (a, b, _):
        report = Report(a)
        await a.run_once("migration", migrate)
        await trio.sleep(1)
        report.handles[0].remove()
        await come_to_the_night(gossip_network, 0.1)
        assert [each.key for each in b.jobs()] == ["job", "migration"]
        await gossip_network.crash("c")
        for key in ("job", "migration"):
            await b.forget_job(key)
        assert a.jobs() == []
        for name in "ab":
            await gossip_network.crash(name)
        c = await gossip_network.restart("c", join=())
        a = await gossip_network.restart("b", join="c")
        await trio.sleep(1)
        assert a.jobs() == c.jobs() == []
        with pytest.raises(LocalProtocolError, match="there is no job"):
            await c.forget_job("job")
        for each in (c, a):
            await each.run_once("migration", migrate)
    assert len(runs) == 2


@pytest.mark.long
async def test_interrupted_and_missed_nights_count_as_unsuccessful(gossip_network, three, caplog):
    report = Report(three[0])
    await come_to_the_night(gossip_network)
    await trio.sleep(10)
    await come_to_the_night(gossip_network, 1)
    report.handles[0].remove()
    await come_to_the_night(gossip_network, 2.5)
    Report(three[0])
    await trio.sleep(1)
    (status,) = three[1].jobs()
    assert (status.last_outcome, round(status.last_success - NIGHT.timestamp())) == ("missed", 5)
    assert round(status.unsuccessful_seconds / 3600) == 36


async def test_a_job_is_triggered_and_forgotten_right_after_it_is_added_and_removed(three):
    handle = three[0].add_cron("job", "@daily", trio.sleep, 0)
    assert (await three[0].trigger_job("job")).last_outcome == "succeeded"
    handle.remove()
    await three[1].forget_job("job")
