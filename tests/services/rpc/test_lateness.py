"""The rules by which a server sends calls back, one by one and on a modelled queue."""

import random
from collections import Counter, deque

import pytest

from trio_gossip.services._rpc.lateness import Lateness, Stamp, Verdict


def judge(lateness, sent_at, now, *, timeout=8, may_shed=True):
    return lateness.judge(Stamp(sent_at, sent_at + timeout), now, may_shed=may_shed)


def is_overloaded(lateness, now):
    overload = lateness._overload
    return overload is not None and now <= overload.ends_at


def overloaded():
    """Return a judge that has found an overload at the time 8, with a timeout of 8."""
    lateness = Lateness()
    assert judge(lateness, -8, now=-1) is None
    assert judge(lateness, -2, now=5) is None
    assert judge(lateness, 0, now=7.5) is None
    assert judge(lateness, 0, now=8) is Verdict.EXPIRED
    return lateness


@pytest.mark.parametrize("may_shed", [True, False])
@pytest.mark.parametrize(("now", "verdict"), [(7.9, None), (8, Verdict.EXPIRED)])
def test_a_call_expires_at_its_deadline(now, verdict, may_shed):
    assert judge(Lateness(), 0, now, may_shed=may_shed) is verdict


@pytest.mark.parametrize(
    ("first_started_at", "sent_at", "is_overload"),
    [
        pytest.param(4.1, 4.5, True, id="sent between two late starts"),
        pytest.param(4, 4.5, False, id="the first start was not late"),
        pytest.param(4.1, 4.1, False, id="sent before the backlog"),
        pytest.param(4.1, 5, False, id="sent after the backlog"),
    ],
)
def test_only_a_backlog_that_has_lasted_for_a_whole_timeout_is_an_overload(
    first_started_at, sent_at, is_overload
):
    lateness = Lateness()
    judge(lateness, 0, first_started_at)
    judge(lateness, 0, now=5)
    assert not is_overloaded(lateness, 5)
    judge(lateness, sent_at, now=13)
    assert is_overloaded(lateness, 13) == is_overload


def test_an_overload_lasts_for_one_timeout():
    assert is_overloaded(overloaded(), 16)
    assert not is_overloaded(overloaded(), 16.1)


@pytest.mark.parametrize(("timeout", "ends_at"), [(1, 16), (8, 23)])
def test_a_further_expiry_prolongs_an_overload_but_never_shortens_it(timeout, ends_at):
    lateness = overloaded()
    judge(lateness, 7, now=7 + timeout, timeout=timeout)
    assert is_overloaded(lateness, ends_at)
    assert not is_overloaded(lateness, ends_at + 0.1)


@pytest.mark.parametrize(("sent_at", "verdict"), [(3.9, Verdict.SHED), (4, None)])
def test_only_the_older_half_is_shed(sent_at, verdict):
    assert judge(overloaded(), sent_at, now=8) is verdict


@pytest.mark.parametrize(("timeout", "verdict"), [(8.3, Verdict.SHED), (8.5, None)])
def test_a_more_patient_call_is_not_shed(timeout, verdict):
    assert judge(overloaded(), 2, now=8, timeout=timeout) is verdict


@pytest.mark.parametrize(("now", "verdict"), [(8.9, Verdict.SHED), (9, None)])
def test_shedding_must_gain_time_faster_than_time_passes(now, verdict):
    assert judge(overloaded(), 2, now) is verdict


def test_a_call_that_may_not_be_shed_starts():
    assert judge(overloaded(), 2, now=8, may_shed=False) is None


@pytest.mark.parametrize(
    ("expiries", "is_overload"),
    [
        pytest.param([(8, 8), (8.7, 8)], False, id="shorter than the grace"),
        pytest.param([(8, 8), (8.5, 8), (8.9, 8)], True, id="longer than the grace"),
        pytest.param([(8, 8), (8.9, 8)], False, id="with a gap"),
        pytest.param([(8, 8), (8.1, 0), (8.5, 8), (8.9, 8)], True, id="beside an impatient call"),
    ],
)
def test_with_a_grace_only_calls_that_keep_expiring_begin_an_overload(expiries, is_overload):
    lateness = Lateness(grace=0.1)
    for sent_at, now in [(-8, -1), (-2, 5), (0, 7.5)]:
        judge(lateness, sent_at, now)
    for now, timeout in expiries:
        assert judge(lateness, 0, now, timeout=timeout) is Verdict.EXPIRED
    assert (judge(lateness, 3, now=8.9) is Verdict.SHED) == is_overload


def test_only_a_shed_call_with_much_time_left_proves_an_overload():
    assert overloaded().proves_overload(Stamp(2.1, 10.1), 8)
    assert not overloaded().proves_overload(Stamp(2, 10), 8)


def test_clocks_are_compared_by_the_fastest_frame():
    lateness = Lateness()
    offsets = [lateness.compare_clocks(*times) for times in [(0, 103), (5, 106), (6, 110)]]
    assert offsets == [103, 101, 101]


class Queue:
    """A link and a server, which both take calls in order. The caller's clock has any offset.

    The calls of the first ten seconds are counted by their timeout, which is usually 1.
    """

    def __init__(self, seed, rate, *, patient_share=0.0):
        rng = random.Random(seed)
        self.offset = rng.uniform(-1e6, 1e6)
        self.calls = []
        for index in range(10 * rate):
            sent_at = (index + rng.random()) / rate
            timeout = 1.4 if rng.random() < patient_share else 1
            self.calls.append((sent_at, sent_at + timeout, timeout))
        self.lateness = Lateness()
        self.verdicts = Counter()
        self.in_time = Counter()
        self.expired_early = 0
        self.was_overloaded = False
        self.is_proven = False
        self.now = 0.0

    def run(self, *, cost=0.01, link_cost=0.0, pause=0, outage=0, drift=0.0, may_shed=True):
        """Serve all calls. A pause of the server or an outage of the link begins at the time 3."""
        fresh, repeated = deque(self.calls), deque()
        arrives_at = 0.0
        while fresh or repeated:
            oldest = min(filter(None, (fresh, repeated)), key=lambda calls: calls[0])
            sent_at, deadline, timeout = oldest.popleft()
            arrives_at = after_gap(max(arrives_at, sent_at) + link_cost, outage)
            self.now = after_gap(max(self.now, arrives_at), pause)
            verdict = self.read(sent_at, deadline, drift, may_shed)
            if verdict is None:
                self.now += cost
                self.in_time[timeout] += self.now + 0.03 < deadline  # the response takes time too
            elif verdict is Verdict.SHED:
                repeated.append((self.now, deadline, timeout))
            else:
                self.expired_early += self.now < deadline - 1e-6
        return self

    def read(self, sent_at, deadline, drift, may_shed):
        written_at = self.offset + sent_at * (1 + drift)
        start = written_at + self.lateness.compare_clocks(written_at, self.now)
        stamp = Stamp(start, start + deadline - sent_at)
        verdict = self.lateness.judge(stamp, self.now, may_shed=may_shed)
        self.verdicts[verdict] += 1
        self.was_overloaded |= is_overloaded(self.lateness, self.now)
        if verdict is Verdict.SHED:
            self.is_proven |= self.lateness.proves_overload(stamp, self.now)
        return verdict


def after_gap(time, seconds):
    return max(time, 3 + seconds) if time >= 3 else time


@pytest.mark.history(20, quick=0)
@pytest.mark.parametrize("may_shed", [True, False])
def test_a_server_recovers_from_a_surge_and_keeps_its_goodput_by_shedding(gossip_seed, may_shed):
    queue = Queue(gossip_seed, rate=500).run(may_shed=may_shed)
    goodput = queue.in_time.total() / 1000
    assert goodput > 0.85 if may_shed else goodput < 0.2
    assert queue.is_proven == may_shed
    assert queue.now < 11.1
    assert not is_overloaded(queue.lateness, 12.1)
    assert not queue.expired_early


@pytest.mark.history(20, quick=1)
def test_nothing_is_sent_back_below_the_capacity(gossip_seed):
    queue = Queue(gossip_seed, rate=95).run()
    assert queue.verdicts == {None: 950}
    assert queue.in_time.total() == 950


@pytest.mark.history(20, quick=0)
def test_patient_calls_end_in_time_beside_a_surge(gossip_seed):
    queue = Queue(gossip_seed, rate=500, patient_share=0.01).run()
    made = Counter(timeout for _, _, timeout in queue.calls)
    assert queue.in_time[1.4] == made[1.4]
    assert queue.in_time[1] < made[1] / 4


@pytest.mark.history(20, quick=1)
@pytest.mark.parametrize("gap", ["pause", "outage"])
def test_a_gap_in_the_service_is_no_overload(gossip_seed, gap):
    queue = Queue(gossip_seed, rate=50).run(**{gap: 3})
    assert queue.verdicts[Verdict.EXPIRED] >= 99
    assert not queue.verdicts[Verdict.SHED]
    assert not queue.was_overloaded


@pytest.mark.history(20, quick=1)
def test_a_full_link_gets_few_second_copies_and_proves_no_overload(gossip_seed):
    queue = Queue(gossip_seed, rate=200)
    queue.calls[300:] = queue.calls[300::3]  # the load falls to two thirds of the link's capacity
    queue.run(cost=0, link_cost=0.01)
    assert queue.verdicts[Verdict.EXPIRED]
    assert queue.verdicts[Verdict.SHED] < 5
    assert not queue.is_proven
    assert queue.now < 10.1


@pytest.mark.history(20, quick=1)
@pytest.mark.parametrize(("drift", "is_misread"), [(0.2, False), (-0.01, False), (-0.2, True)])
def test_only_a_clock_that_falls_a_timeout_behind_is_misread(gossip_seed, drift, is_misread):
    queue = Queue(gossip_seed, rate=50).run(drift=drift)
    assert bool(queue.expired_early) == is_misread


def test_a_pause_is_no_overload_although_a_younger_call_starts_first():
    lateness = Lateness()
    for resumed_at in (10.0, 20.0):
        younger = Stamp(resumed_at - 0.9, resumed_at + 0.1)
        older = Stamp(resumed_at - 1.2, resumed_at - 0.2)
        assert lateness.judge(younger, resumed_at, may_shed=True) is None
        assert lateness.judge(older, resumed_at, may_shed=True) is Verdict.EXPIRED
        assert not is_overloaded(lateness, resumed_at)


def test_a_backlog_is_an_overload_although_a_younger_call_starts_first():
    lateness = Lateness()
    assert lateness.judge(Stamp(-0.9, 0.1), 0.05, may_shed=True) is None
    assert lateness.judge(Stamp(0.0, 1.0), 0.9, may_shed=True) is None
    assert lateness.judge(Stamp(0.3, 1.3), 1.2, may_shed=True) is None
    assert lateness.judge(Stamp(0.1, 1.1), 1.2, may_shed=True) is Verdict.EXPIRED
    assert is_overloaded(lateness, 1.2)


def test_one_burst_is_no_overload():
    lateness = Lateness()
    verdicts = [judge(lateness, 0, now) for now in range(10)]
    assert verdicts == [None] * 8 + [Verdict.EXPIRED] * 2
    assert judge(lateness, 3, now=9) is None
