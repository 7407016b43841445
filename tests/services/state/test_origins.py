"""Which origin and horizon a member adopts, whom it tells, and which files and keys it reports."""

from functools import partial

import pytest

from tests.services.state.scripted import ScriptedMember, record
from tests.services.state.world import START_MS
from trio_gossip._model.errors import PeerUnreachableError
from trio_gossip.services._state.lineage import LEAD_SECONDS, NAMED_MAX, UPGRADE_MS, Saved
from trio_gossip.services._state.origin import Origin
from trio_gossip.services._state.records import Scope
from trio_gossip.services._state.status import CatchUpPhase, PeerStatus, encode_status
from trio_gossip.services._state.store import ignore
from trio_gossip.services._state.wire import (
    Lineage,
    Sheet,
    encode_lineage,
    encode_sheet,
    split_lineage_untrusted,
)

LOWEST, LOW, OURS, HIGH = (Origin(False, drawn_ms, 0, False) for drawn_ms in (1, 2, 3, 4))
KEY = record("key")
HORIZON = record("deleted", ms=-500).stamp


def tentative(origin):
    return origin._replace(is_tentative=True)


def with_file(*peers, origin=OURS, records=(KEY,), horizon=0, seconds=60, **limits):
    """Return a member that started with a file, ``seconds`` ago."""
    member = ScriptedMember(*peers, **limits)
    member.state.restore(list(records))
    member.state.store_loaded(Saved(origin=origin, horizon=horizon))
    member.state.lineage.on_started(member.now - seconds)
    return member


def respond(member, lineage, **fields):
    """Respond to a request of a comparison as peer b. By default, no record differs."""
    sheet = Sheet(Scope.SHARED, **fields)
    member.respond("b", encode_lineage(lineage) + encode_sheet(sheet))


def compare(member, lineage):
    member.plane.reconcile("b", ignore)
    respond(member, lineage)


def begin_transfer(member, lineage, wanted):
    """Compare with peer b, up to the request for a record."""
    member.plane.reconcile("b", ignore)
    respond(member, lineage, terms=(member.state.shared.term(wanted),))


# -- files -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("origin", "records", "count"),
    [
        pytest.param(OURS, [KEY], 1, id="with data"),
        pytest.param(OURS, [], 0, id="empty"),
        pytest.param(None, [KEY], 0, id="without a lineage"),
        pytest.param(Origin(False, START_MS, 0, True), [KEY], 0, id="just upgraded"),
        pytest.param(Origin(False, START_MS - UPGRADE_MS, 0, True), [KEY], 1, id="upgraded"),
    ],
)
def test_a_file_is_foreign_only_if_it_has_data_and_an_agreed_origin(origin, records, count):
    member = with_file("b", origin=origin, records=records)
    member.state.lineage.hear("b", Lineage(LOW, seconds=600))
    assert member.counters["store_foreign"] == count


def test_a_peer_whose_origin_is_only_more_tentative_is_not_foreign():
    member = with_file("b")
    member.state.lineage.hear("b", Lineage(tentative(OURS), is_from_file=True))
    assert not member.remarks


@pytest.mark.parametrize(
    ("theirs", "saved"), [(HIGH, Saved(1, HIGH)), (None, Saved(0, OURS))], ids=["store", "no store"]
)
def test_a_foreign_file_gives_up_its_origin_if_the_cluster_has_one(theirs, saved):
    member = with_file("b")
    compare(member, Lineage(theirs, seconds=2 * LEAD_SECONDS))
    assert member.counters["store_foreign"] == 1
    assert member.state.lineage.saved == saved


@pytest.mark.parametrize(
    ("origin", "records", "count"),
    [(LOW, [], 1), (tentative(LOW), [record("other")], 1), (tentative(LOW), [], 0)],
)
def test_a_late_file_yields_to_a_running_cluster_and_is_reported_unless_unused(
    origin, records, count
):
    member = with_file("b")
    member.call(partial(member.state.store_read, records, Saved(origin=origin)))
    assert member.counters["store_foreign"] == count
    assert member.state.lineage.saved == Saved(1, OURS)


def test_a_late_file_is_not_foreign_to_members_that_have_nothing_yet():
    member = with_file("b", origin=None, records=[])
    member.call(partial(member.state.store_read, [KEY], Saved(origin=HIGH)))
    assert not member.remarks
    assert member.state.lineage.origin == HIGH


def test_peers_hear_the_origin_of_a_late_file_although_their_digests_are_equal():
    member = ScriptedMember("b")
    member.hear(KEY)
    member.call(partial(member.state.store_read, [KEY], Saved(origin=OURS)))
    member.state.handle_timeout()
    (request,) = member.world.letters
    lineage, _ = split_lineage_untrusted(request.payload)
    assert (request.target, lineage.origin) == ("b", OURS)


# -- hearing and adopting --------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("lineage", "due"),
    [
        pytest.param(Lineage(LOW), ["b"], id="an origin that prevails"),
        pytest.param(Lineage(OURS, HORIZON), ["b"], id="a missed deletion"),
        pytest.param(Lineage(HIGH), [], id="an origin that yields"),
        pytest.param(Lineage(LOW, HORIZON, source="c"), [], id="relayed"),
    ],
)
def test_a_peer_is_compared_with_only_if_its_own_lineage_is_to_be_adopted(lineage, due):
    member = with_file("b")
    member.state.lineage.hear("b", lineage)
    assert member.state.lineage.take_due() == due
    assert member.state.lineage.saved == Saved(origin=OURS)


@pytest.mark.parametrize(("origin", "seconds"), [(OURS, 600), (None, 0)])
def test_the_running_time_is_inherited_only_with_an_origin(origin, seconds):
    member = with_file("b") if origin else ScriptedMember("b")
    member.state.lineage.hear("b", Lineage(origin, seconds=600))
    assert member.state.lineage.describe().seconds == seconds


@pytest.mark.parametrize("is_passed_on", [True, False])
def test_a_new_origin_is_passed_on_only_if_a_peer_may_have_adopted_the_previous_one(is_passed_on):
    member = with_file("b", "c")
    if is_passed_on:
        member.state.lineage.hear("c", Lineage())
    compare(member, Lineage(LOW))
    assert member.state.lineage.origin == LOW
    assert ("c" in member.state.lineage.take_due()) is is_passed_on


@pytest.mark.parametrize(("theirs", "asked"), [(HIGH, ["b"]), (OURS, [])])
def test_a_peer_that_ends_a_comparison_with_a_yielding_origin_is_told_ours(theirs, asked):
    member = with_file("b")
    compare(member, Lineage(theirs))
    assert member.state.lineage.origin == OURS
    assert member.asked == asked


@pytest.mark.parametrize(
    ("last", "origin"),
    [
        pytest.param(Lineage(LOW), LOW, id="unchanged"),
        pytest.param(Lineage(LOWEST), OURS, id="changed meanwhile"),
        pytest.param(Lineage(LOW, source="c"), OURS, id="relayed"),
    ],
)
def test_an_origin_is_adopted_only_if_it_describes_all_records_that_came(last, origin):
    member = with_file("b")
    begin_transfer(member, Lineage(LOW), record("other"))
    respond(member, last, records=(record("other"),))
    assert member.state.lineage.origin == origin


def test_no_lineage_is_adopted_from_a_comparison_that_broke_off():
    member = with_file("b")
    begin_transfer(member, Lineage(LOW, HORIZON), record("other"))
    member.respond("b", PeerUnreachableError("timed out"))
    assert not member.plane.is_busy
    assert member.state.lineage.saved == Saved(origin=OURS)


def test_no_lineage_is_adopted_from_a_handover_which_fetches_nothing():
    member = with_file("b")
    results = []
    member.plane.hand_over("b", results.append)
    respond(member, Lineage(LOW, HORIZON))
    assert results == [True]
    assert member.state.lineage.saved == Saved(origin=OURS)


@pytest.mark.parametrize(
    ("has_store", "is_peer_stored", "asked"),
    [(True, False, ["b"]), (False, True, ["b"]), (False, False, [])],
)
def test_a_join_with_equal_records_exchanges_lineages_only_if_there_is_a_store(
    has_store, is_peer_stored, asked
):
    member = with_file() if has_store else ScriptedMember()
    member.meet("b")
    digest = member.state.catch_up.status().digest
    status = PeerStatus(phase=CatchUpPhase.SETTLED, is_stored=is_peer_stored, digest=digest)
    member.state.met_untrusted("b", "join", encode_status(status))
    assert member.asked == asked


@pytest.mark.parametrize(("bare_engines", "comparing"), [({"b"}, set()), (set(), {"b"})])
def test_a_lineage_is_not_sent_alone_to_a_bare_engine_or_beside_a_comparison(
    bare_engines, comparing
):
    member = with_file()
    member.bare_engines = bare_engines
    member.meet("b")
    member.state.lineage.introduce("b", comparing.__contains__)
    assert not member.asked


def test_a_lineage_without_a_comparison_is_answered_with_a_lineage():
    response = with_file("b").state.answer_untrusted(encode_lineage(Lineage()), "b")
    lineage, rest = split_lineage_untrusted(response)
    assert (lineage.origin, rest) == (OURS, b"")


# -- keys that may have been deleted ---------------------------------------------------------------


def test_a_member_that_has_lacked_room_does_not_take_missing_keys_for_deleted():
    member = with_file("b", horizon=HORIZON, records=[KEY], bytes=100)
    member.hear(record("large", bytes(100)))
    member.hear(record("small"))
    assert member.counters["state_returned"] == 0
    assert member.state.lineage.describe().horizon == 0


def test_a_horizon_from_a_wrong_clock_does_not_make_every_key_suspect():
    member = with_file("b", horizon=record("deleted", ms=3_600_000).stamp)
    member.hear(record("other", ms=0))
    assert not member.remarks


def test_the_same_returning_keys_share_a_topic_in_any_order():
    member = with_file("b", horizon=HORIZON)
    records = [record("one"), record("other")]
    member.state.lineage.learned(records, HORIZON, START_MS, "b")
    member.state.lineage.learned(records[::-1], HORIZON, START_MS, "gossip")
    assert len(member.remarks) == 1


def test_many_returning_keys_do_not_flood_the_log():
    member = with_file("b", horizon=HORIZON)
    for number in range(2 * NAMED_MAX):
        member.hear(record(f"key {number}"))
    assert len(member.remarks) == NAMED_MAX


@pytest.mark.parametrize(
    ("path", "horizon", "source"),
    [("old.db", 0, "b, with the store 'old.db',"), ("new.db", HORIZON, "b"), ("", 0, "b")],
)
def test_the_warning_names_a_peers_file_only_if_that_has_missed_deletions(path, horizon, source):
    member = with_file("b", horizon=HORIZON)
    lineage = Lineage(OURS, horizon, path=path)
    begin_transfer(member, lineage, record("other"))
    respond(member, lineage, records=(record("other"),))
    (warning,) = member.remarks.values()
    assert warning.startswith(f"{source} has brought")


@pytest.mark.parametrize(
    ("records", "told"), [([], None), ([KEY], OURS)], ids=["new", "may be foreign"]
)
def test_a_fetch_withholds_only_the_origin_of_a_new_store(records, told):
    member = with_file("b", records=records)
    member.state.catch_up._doubt("b")
    member.hear(KEY)
    member.plane.fetch("b", ignore)
    lineage, _ = split_lineage_untrusted(member.world.letters[0].payload)
    assert lineage.origin == told
    assert lineage.is_blank == (told is None)


def test_a_withheld_origin_is_told_after_the_fetch_and_never_withheld_again():
    member = with_file("b", "c", records=[])
    member.plane.fetch("b", ignore)
    member.state.lineage.hear("c", Lineage())
    member.state.handle_timeout()
    respond(member, Lineage())
    member.plane.fetch("b", ignore)
    assert member.asked == ["b", "c", "b"]
    for request in member.world.letters:
        lineage, _ = split_lineage_untrusted(request.payload)
        assert lineage.origin == OURS
