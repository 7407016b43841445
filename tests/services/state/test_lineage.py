"""The rules for old files, with each message of a comparison delivered by hand."""

import random
from collections import Counter
from types import SimpleNamespace

import pytest

from trio_gossip.codec._services import FEATURES_SHIFT, LINEAGE_CAPABILITY
from trio_gossip.services._state.commands import StateStoreRead, StateWrite
from trio_gossip.services._state.lineage import CONFIRM_SECONDS, TENTATIVE, Saved
from trio_gossip.services._state.plane import ignore_result
from trio_gossip.services._state.records import Record, Scope, StateLimits
from trio_gossip.services._state.service import State
from trio_gossip.services._state.status import Phase
from trio_gossip.services._state.wire import Lineage, encode_update
from trio_gossip.services.base import RequestRefusedError

NOW = 1_800_000_000_000
ORIGIN = 7


def value(key, ms=1000):
    return Record("earlier", 1, ms, key, ms << 16, b"v")


def tombstone(ms):
    return Record("earlier", 1, ms, f"deleted at {ms}", ms << 16, None)


CURRENT = [value("flag"), tombstone(2000), tombstone(3000), tombstone(4000)]
"""A file that forgets its first tombstone as it loads."""

OLD = [value("flag"), value("token", 1001)]


class Member:
    """A state service, and its host."""

    now, room, active = 0.0, 1000, 2

    def __init__(self, members, name, file=None):
        self.name, self.rng, self._members = name, random.Random(0), members
        self.requests, self.told, self.counters = [], [], Counter()
        self.state = State(lambda: NOW, limits=StateLimits(deletions=2))
        self.state.attach(self)
        members[name] = self
        if file is not None:
            self.state.restore(file)
            self.state.store_loaded(Saved(origin=ORIGIN))

    @property
    def keys(self):
        return {each.key for each in self.state.shared.items()}

    def find(self, name):
        features = LINEAGE_CAPABILITY >> FEATURES_SHIFT
        return SimpleNamespace(name=name, is_active=True, versions=bytes(6), features=features)

    def members(self):
        return list(map(self.find, self._members))

    def request(self, member, payload, answered):
        self.requests.append((member, payload, answered))

    def tell(self, key, _):
        self.told.append(key[-1])

    def bump(self, counter):
        self.counters[counter] += 1

    is_known = set_deadline = remark = complete = lambda *_: None

    def deliver(self, count=100):
        for _ in range(count):
            if self.requests:
                peer, payload, answered = self.requests.pop(0)
                answered(self._members[peer].state.answer_untrusted(payload, self.name))

    def compare(self, peer, requests=100):
        self.state.planes[Scope.SHARED].reconcile(peer.name, ignore_result)
        self.deliver(requests)


@pytest.fixture
def member():
    members = {}
    return lambda name, file=None: Member(members, name, file)


@pytest.mark.parametrize("is_new", [False, True])
def test_an_old_file_gives_its_deleted_key_to_nobody_who_asks(member, is_new):
    current, old = member("current", CURRENT), member("old", OLD)
    current.state.planes[Scope.SHARED].is_new = is_new
    current.compare(old)
    assert (current.keys, old.keys) == ({"flag"}, {"flag", "token"})
    assert old.state.catch_up.status().phase is Phase.FETCHING
    old.state.handle_timeout()
    old.deliver()
    assert (old.keys, list(old.state.shared.aside.records)) == ({"flag"}, ["token"])
    assert old.state.catch_up.status().phase is Phase.SETTLED


def test_a_member_that_is_catching_up_warns_its_neighbour_but_settles_nothing(member):
    current, old, neighbour = member("current", CURRENT), member("old", OLD), member("next", OLD)
    old.compare(current, requests=1)
    neighbour.compare(old)
    assert neighbour.keys == {"flag", "token"}
    assert neighbour.state.lineage.take_due() == ["current"]


def test_a_newcomer_does_not_pass_on_what_it_has_fetched_from_an_old_file(member):
    current, old, new = member("current", CURRENT), member("old", OLD), member("new")
    new.compare(old, requests=1)
    assert new.keys == {"flag", "token"}
    new.requests.clear()  # that comparison is slow
    new.compare(current)
    assert current.keys == new.keys == {"flag"}


def interleave(members, rng, comparisons):
    """Start comparisons at random, and deliver all requests and responses in a random order."""
    responses = []
    while comparisons or responses or any(each.requests for each in members):
        one, other = rng.sample(members, 2)
        step = rng.choice(["start", "request", "request", "response", "response"])
        if step == "start" and comparisons:
            comparisons -= 1
            one.compare(other, requests=0)
        elif step == "request" and one.requests:
            peer, payload, answered = one.requests.pop(rng.randrange(len(one.requests)))
            try:
                response = one._members[peer].state.answer_untrusted(payload, one.name)
            except RequestRefusedError as error:
                response = error
            responses.append((answered, response))
        elif step == "response" and responses:
            answered, response = responses.pop(rng.randrange(len(responses)))
            answered(response)
        for each in members:
            each.now += 0.1


@pytest.mark.long
@pytest.mark.parametrize("names", ["current old new", "current old new old2 new2"])
def test_no_order_of_messages_brings_a_deleted_key_back(names):
    files, returned = {"current": CURRENT, "old": OLD}, []
    for seed in range(500):
        members, rng = {}, random.Random(seed)
        for name in names.split():
            Member(members, name, files.get(name.rstrip("2")))
        interleave([*members.values()], rng, 4 * len(members))
        for each in [*members.values()][1:]:
            each.compare(members["current"])
        if any(each.keys != {"flag"} or "token" in each.told for each in members.values()):
            returned.append(seed)
    assert returned == []


def test_records_that_come_ahead_of_their_origin_do_not_make_a_new_one_firm(member):
    new = member("new")
    new.state.store_loaded(Saved())
    new.state.news_untrusted(encode_update(Scope.SHARED, value("flag", NOW)), "neighbour")
    assert new.state.lineage.describe().origin > TENTATIVE
    new.now += CONFIRM_SECONDS
    assert new.state.lineage.describe().origin < TENTATIVE


@pytest.mark.parametrize(("ms", "count"), [(1000, 1), (NOW, 0)])
def test_gossip_that_is_older_than_the_horizon_is_reported(member, ms, count):
    current = member("current", CURRENT)
    current.state.news_untrusted(encode_update(Scope.SHARED, value("token", ms)), "away")
    assert current.counters["state_returned"] == count


def test_a_file_that_is_read_late_ends_the_wait_for_a_lower_horizon(member):
    late = member("late")
    late.state.lineage.hear("old", Lineage(ORIGIN, 1500 << 16))
    late.state.call(StateStoreRead([value("flag")], Saved(0, ORIGIN, 2000 << 16)), 1)
    assert late.state.lineage.describe().horizon == 2000 << 16


def test_old_values_are_not_gossiped(member):
    old, new = member("old", [*OLD, value("fresh", NOW)]), member("new")
    new.compare(old)
    assert new.told == ["fresh"]


def test_a_write_of_a_running_member_is_never_withheld_whatever_its_clock(member):
    current, old = member("current", CURRENT), member("old", OLD)
    old.state.shared.set("mine", b"v", now_ms=0)
    old.state.shared.receive(value("heard", 5), now_ms=5)
    old.compare(current)
    assert current.keys == old.keys == {"flag", "mine", "heard"}


def test_a_key_that_the_peer_has_an_older_value_of_is_not_set_aside(member):
    current, old = member("current", [*CURRENT, value("token", 5)]), member("old", OLD)
    old.compare(current)
    assert current.state.shared.get(("", "token")) == old.state.shared.get(("", "token")) == OLD[1]


def test_a_file_that_holds_the_forgotten_tombstone_has_missed_nothing(member):
    current, recent = member("current", CURRENT), member("recent", [*OLD, tombstone(2000)])
    recent.compare(current)
    assert current.keys == recent.keys == {"flag", "token"}


@pytest.mark.parametrize(("active", "told"), [(1, []), (2, ["key"])])
def test_a_lone_member_leaves_its_writes_to_the_first_comparison(member, active, told):
    lone = member("lone")
    lone.active = active
    lone.state.call(StateWrite(Scope.SHARED, "key", b"v"), 1)
    assert lone.told == told
    lone.state.call(StateWrite(Scope.SHARED, "key", None), 2)
    assert lone.told == [*told, "key"]
