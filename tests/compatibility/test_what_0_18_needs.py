"""Today's members send some things only because a member of 0.18 expects them.

Nothing in today's code misses them, so each is tested beside a real process of 0.18.
"""

import json
import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.compatibility.mixed import PATIENCE
from tests.compatibility.versions import CURRENT, PREVIOUS, importing_from, unpack
from tests.project.files import ROOT
from trio_gossip_transports import Key

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PROGRAM = Path(__file__).with_name("obedient_member.py")

HOUR = 3600
KEY = Key.generate().text

in_each_direction = pytest.mark.parametrize(
    "names", [("old", "new"), ("new", "old")], ids="-to-".join
)


@contextmanager
def member(name, code, **options):
    """Start a process, and yield a function that calls one of its ``Commands``."""

    def call(*command):
        print(json.dumps(command), file=process.stdin, flush=True)
        line = process.stdout.readline()
        assert line, f"{name} has failed in {command}"
        return json.loads(line)

    with subprocess.Popen(
        [sys.executable, PROGRAM, name, KEY, json.dumps(options, default=str)],
        env=os.environ | importing_from(code),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield call
        finally:
            process.kill()


def connect(old, new):
    new("join", old("address"))
    old("meet", "new")
    new("meet", "old")


@pytest.fixture(scope="module")
def codes(tmp_path_factory):
    return {"old": unpack(tmp_path_factory.mktemp("old")), "new": ROOT}


@pytest.fixture
def start(codes):
    with ExitStack() as stack:
        yield lambda name, **options: stack.enter_context(member(name, codes[name], **options))


@pytest.fixture(scope="module")
def pair(codes):
    """Provide a cluster of two for the tests that leave its clocks and keys alone."""
    with member("old", codes["old"]) as old, member("new", codes["new"]) as new:
        connect(old, new)
        yield {"old": old, "new": new}


def test_members_shows_the_version_of_each(start, socket_folder):
    control = socket_folder / "new.sock"
    connect(start("old"), start("new", control=control))
    command = [sys.executable, "-m", "trio_gossip", "members", "--json", "--control", control]
    done = subprocess.run(command, capture_output=True, check=True, timeout=PATIENCE)
    shown = {each["name"]: each["version"] for each in json.loads(done.stdout)["members"]}
    assert shown == {"old": PREVIOUS, "new": CURRENT}


# -- records as receipts, without a roster ----------------------------------------------


def test_a_member_of_0_18_can_read_a_confirmed_write_or_deletion(start):
    old, new = start("old"), start("new")
    connect(old, new)
    for value in ("first", "x" * 60_000, None):
        assert new("write_and_confirm", value) == {}
        assert old("read_confirmed", "new") == [value] * 3


def test_a_full_member_of_0_18_confirms_nothing(start):
    old = start("old", state_records_max=1, state_owner_records_max=1)
    new = start("new")
    connect(old, new)
    new("write", "first")
    assert new("confirm") == {}
    new("write", "second")
    assert "its state is full" in new("confirm")["old"]


# -- the flags 4 and 8 of job messages --------------------------------------------------


def test_a_job_that_has_run_once_on_0_18_is_not_repeated(pair):
    assert pair["old"]("run_once", "migrate")
    assert not pair["new"]("run_once", "migrate")


@in_each_direction
def test_run_once_returns_with_the_writes_of_the_other_version(start, names):
    members = {name: start(name) for name in ("old", "new")}
    connect(members["old"], members["new"])
    assert [members[name]("write_once", "schema") for name in names] == [60_000] * 2


def test_0_18_tells_the_schedule_of_a_job_in_words(pair):
    """The words are among the details that it omits from its records without the flag 8."""
    pair["old"]("add_hourly", "backup")
    pair["new"]("wait_for_status", "backup", "schedule")


# -- the period in a job's row ----------------------------------------------------------


def test_0_18_takes_over_a_period_that_began_before_its_own_offer(start):
    """It would skip that period unless it knew that another member has followed the schedule."""
    old = start("old")
    new = start("new")
    connect(old, new)
    new("add_hourly", "report")
    old("wait_for_status", "report", "next_due")

    old("advance_clock", HOUR)  # only here, so that the runner does not run the period itself
    old("add_hourly", "report")
    new("wait_for_offers", "report", 2)
    new("remove_hourly")
    old("wait_for_run", "report")


# -- the hash 0 that leads each sheet ---------------------------------------------------


def test_0_18_accepts_a_deletion_that_is_days_old(start):
    old = start("old", push_pull_interval=1.0)
    new = start("new", push_pull_interval=1.0)
    old("write", "deleted")
    old("write", "kept")
    new("write", "deleted")
    new("delete", "deleted")
    for each in (old, new):
        each("advance_clock", 3 * 24 * HOUR)

    connect(old, new)
    for each in (old, new):
        each("wait_for_keys", ["kept"])


# -- the bits of EXPECTED_BY_0_18 -------------------------------------------------------


@pytest.mark.parametrize(
    "capability",
    [
        "CLUSTER_ID_CAPABILITY",  # or its requests do not name its cluster
        "LONG_DELETIONS_CAPABILITY",  # or it soon forgets deletions
        "RELEASE_0_11_CAPABILITY",  # or it sends its state in more and emptier chunks
    ],
)
def test_0_18_finds_the_capabilities_whose_lack_would_not_show_at_once(pair, capability):
    assert pair["old"]("supports", "new", capability)


def test_0_18_writes_large_expiring_values(pair):
    pair["old"]("write_expiring", "front", 200_000)
    assert pair["new"]("read_expiring", "front") == 200_000


def test_0_18_passes_its_trace_to_the_handler(pair):
    for each in pair.values():
        each("start_tracing")
    of_caller, of_handler = pair["old"]("compare_traces", "new")
    assert of_handler == of_caller


def test_each_version_replaces_the_key_and_hears_that_the_other_cannot_save_it(start):
    """The members have no key file."""
    members = {"old": start("old"), "new": start("new")}
    connect(**members)
    in_use = KEY
    for each in members.values():
        successor = Key.generate()
        responses = each("replace_key", in_use, successor.text)
        for name in members:
            assert len(responses[name]["keys"]) == 1
            assert "restart" in responses[name]["warning"]
        in_use = successor.text
    assert members["old"]("stream", "new") == [0, 1, 2]


# -- what the rolling upgrade does not use ----------------------------------------------


@in_each_direction
def test_streaming_calls_pass_between_versions(pair, names):
    caller, server = names
    assert pair[caller]("stream", server) == [0, 1, 2]


@in_each_direction
def test_reliable_messages_pass_between_versions(pair, names):
    sender, receiver = names
    for size in (0, 100, 1_000_000):
        pair[sender]("send", receiver, size)
        assert pair[receiver]("receive") == size


def test_a_sender_of_0_18_is_told_that_nobody_reads_its_message(start):
    old, new = start("old"), start("new")
    connect(old, new)
    old("unsubscribe")
    new("unsubscribe")
    error = old("try_to_send", "new")
    assert error.startswith("RemoteProtocolError: new refused the message")
    assert error.endswith("the program has no subscription")
    assert new("try_to_send", "old") is None  # 0.18 confirms it
