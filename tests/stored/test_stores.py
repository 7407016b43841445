"""A store of each format opens whole."""

import enum
import time

import pydantic
import pytest

from tests.compatibility.mixed import PATIENCE
from tests.stored.files import DAY, SAMPLES, WRITTEN, copy_sample
from trio_gossip import LocalProtocolError, PeerUnreachableError, SharedValue, start_member
from trio_gossip._util import real_clock

pytestmark = [pytest.mark.sockets, pytest.mark.long]

FORMATS = ["first", "lineage", "expiring", "large_values", "replicas"]
"""Oldest first. Each sample also has the kinds of record that the formats before it introduced."""

SHARED = {"flag": b"on", "größe": b"\x00\xff", "empty": b"", "limits": b'{"rate": 5}'}
LARGE = bytes(range(256)) * 4096


class Names(str, enum.Enum):  # noqa: UP042 - a StrEnum has no label that differs from its value
    SCHEMA = "schema-7"
    WEB = "web"
    NOTES = "notes"


class Profile(pydantic.BaseModel):
    name: str
    theme: str = "light"


PROFILE = SharedValue("profile", Profile)


def formats_since(first):
    return FORMATS[FORMATS.index(first) :]


@pytest.fixture(autouse=True)
def set_date(monkeypatch):
    """Set the members' clock to just after the writing, and provide a function to set it again."""

    def set_date(date):
        ahead = date - time.time()
        monkeypatch.setattr(real_clock, "wall", lambda: time.time() + ahead)

    set_date(WRITTEN)
    return set_date


@pytest.fixture
def store(request, tmp_path):
    return copy_store(request.param, tmp_path)


def stores(formats):
    return pytest.mark.parametrize("store", formats, indirect=True)


def copy_store(name, folder):
    return copy_sample(f"store_{name}.db.gz", folder / f"{name}.db")


def start(store, name="a", **options):
    return start_member(name, "127.0.0.1:0", store=store, cluster="shop", leave_linger=0, **options)


def revoked(member):
    return member.within(PATIENCE).expiring("revoked", ttl=DAY)


def values(keys):
    return {item.key: item.value for item in keys.items()}


def test_each_sample_of_a_store_is_tested():
    found = {path.name for path in SAMPLES.glob("store_*")}
    assert found == {f"store_{name}.db.gz" for name in (*FORMATS, "filled", "unfilled")}


@stores(FORMATS)
@pytest.mark.parametrize("age", [0, 3650 * DAY])
def test_the_shared_keys_are_there_at_each_start(store, set_date, age):
    set_date(WRITTEN + age)
    for _ in range(2):
        with start(store) as member:
            found = values(member.shared)
            found.pop("profile", None)
            assert found == SHARED
            assert {item.owner for item in member.shared.items()} == {"writer"}
            assert member.trouble() is None


def start_without_quorum(store):
    return start(store, quorum=["127.0.0.2"], start_timeout=0)


@stores([*FORMATS, "filled"])
def test_the_saved_keys_count_for_a_member_that_cannot_reach_its_cluster(store):
    with start_without_quorum(store) as member:
        assert member.shared.get("flag") == b"on"


@stores(["unfilled"])
def test_the_writes_of_a_member_without_the_keys_are_kept_but_do_not_count(store):
    with start_without_quorum(store) as member, pytest.raises(PeerUnreachableError):
        member.shared.get("flag")
    with start(store) as member:
        assert (values(member.shared), values(revoked(member))) == (
            {"flag": b"on"},
            {"token": b"1"},
        )


@stores(FORMATS)
def test_a_deletion_wins_over_an_earlier_write(store, set_date, tmp_path):
    set_date(WRITTEN - 600)
    with start(tmp_path / "earlier.db") as earlier:
        for key in ("deleted", "kept"):
            earlier.shared.set_text(key, "earlier")

    set_date(WRITTEN)
    with (
        start(tmp_path / "earlier.db", "earlier") as earlier,
        start(store, join=[earlier.local.address]) as member,
        member.within(PATIENCE).shared.changes("kept") as changes,
    ):
        assert next(changes).value == b"earlier"
        assert member.shared.get("deleted") is None


@stores(FORMATS)
def test_finished_jobs_do_not_run_again_and_an_enum_is_known_by_its_label(store):
    runs = []
    with start(store, tags={"role": "web"}) as member:
        done = {(job.key, job.tag) for job in member.jobs() if job.is_done}
        assert done == {("migration", ""), ("Names.SCHEMA", "role=Names.WEB")}

        patient = member.within(PATIENCE)
        patient.run_once("migration", runs.append, "migration")
        with pytest.raises(TypeError, match=r"pass the text 'Names\.SCHEMA'"):
            patient.run_once(Names.SCHEMA, runs.append, "enum", tag={"role": Names.WEB})
        patient.run_once("Names.SCHEMA", runs.append, "label", tag={"role": Names.WEB})
        patient.run_once("schema-7", runs.append, "value", tag={"role": "web"})
    assert runs == ["value"]


@stores(FORMATS)
def test_a_periodic_job_has_its_last_run_and_its_next_period(store):
    with start(store) as member:
        (job,) = [job for job in member.jobs() if job.key == "failing"]
    assert (job.last_outcome, job.last_error, job.failures) == ("raised", "ValueError", 1)
    assert WRITTEN - 10 < job.last_start < job.next_due < WRITTEN


@stores(formats_since("lineage"))
def test_a_job_record_has_its_details(store):
    with start(store) as member:
        jobs = {job.key: job for job in member.jobs()}
    assert (jobs["failing"].last_message, jobs["failing"].schedule) == ("no luck", "Every second")
    assert WRITTEN - 10 < jobs["migration"].last_success < WRITTEN


@pytest.mark.parametrize(("name", "is_foreign"), [("first", False), ("lineage", True)])
def test_a_lineage_tells_the_stores_of_two_installations_apart(name, is_foreign, tmp_path, caplog):
    with (
        start(copy_store("expiring", tmp_path), "other") as other,
        start(copy_store(name, tmp_path), join=[other.local.address]) as member,
        member.within(PATIENCE).shared.changes("profile") as changes,
    ):
        next(changes)
    assert ("another installation" in caplog.text) == is_foreign


@stores(["lineage"])
def test_keys_that_are_set_aside_are_named_listed_and_restored(store, caplog):
    with start(store) as member:
        assert "set aside: 'x', 'y', 'z';" in caplog.text
        assert [item.value for item in member.shared.items_set_aside()] == [b"x", b"y", b"z"]
        with pytest.raises(LocalProtocolError, match="has not set the key 'flag' aside"):
            member.shared.restore("x", "flag")
        assert member.shared.restore("x") == ["x"]
        member.shared.delete("y")

    caplog.clear()
    with start(store) as member:
        assert "set aside: 'z';" in caplog.text
        assert member.shared.restore() == ["z"]

    caplog.clear()
    with start(store) as member:
        assert values(member.shared) == SHARED | {"x": b"x", "z": b"z"}
        assert "set aside" not in caplog.text


@stores(formats_since("expiring"))
def test_expiring_keys_keep_their_deadlines(store, set_date):
    set_date(WRITTEN + DAY / 2)
    with start(store) as member:
        assert values(revoked(member)).keys() - {"large"} == {"token", "profile"}
        assert revoked(member).get("token") == b"1"
        assert revoked(member).time_left("token") == pytest.approx(DAY / 2, abs=600)

    set_date(WRITTEN + DAY)
    with start(store) as member:
        assert revoked(member).items() == []


@stores(formats_since("expiring"))
def test_the_deletion_of_an_expiring_key_wins_over_an_earlier_write(store, set_date, tmp_path):
    set_date(WRITTEN - 600)
    with start(tmp_path / "earlier.db") as earlier:
        for key in ("deleted", "kept"):
            revoked(earlier).set_text(key, "earlier")

    set_date(WRITTEN)
    with (
        start(tmp_path / "earlier.db", "earlier") as earlier,
        start(store, join=[earlier.local.address]) as member,
        revoked(member).changes("kept") as changes,
    ):
        assert next(changes).value == b"earlier"
        assert revoked(member).get("deleted") is None


@stores(formats_since("expiring"))
def test_an_unset_field_of_a_typed_value_is_still_unset(store):
    with start(store) as member:
        for profile in (member.shared.get(PROFILE), revoked(member).get(PROFILE)):
            assert profile.model_dump() == {"name": "ada", "theme": "light"}
            assert profile.model_fields_set == {"name"}


@stores(formats_since("large_values"))
def test_a_value_of_1_mib_is_whole(store):
    with start(store) as member:
        assert revoked(member).get("large") == LARGE


@stores(formats_since("replicas"))
@pytest.mark.parametrize(
    ("name", "saved"),
    [("words", [b"saved words"]), (Names.NOTES, [b"saved notes"]), ("other", [])],
)
def test_a_saved_replica_is_loaded(store, name, saved):
    merged = []
    with start(store) as member:
        member.within(PATIENCE).replicate(name, snapshot=bytes, merge=merged.append, save=True)
    assert merged == saved
