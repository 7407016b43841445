"""The state, problem and order of jobs, as the command line and the live page show them."""

from types import SimpleNamespace

import attrs

from trio_gossip import JobStatus
from trio_gossip._api.job_records import job_problem, job_records, job_state

ONE = {"a": 1}
TWO = {"a": 1, "b": 2}


def status(key="job", **changes):
    """Return the status of a job that nobody offers, apart from ``changes``."""
    fields = dict.fromkeys(attrs.fields_dict(JobStatus))
    plain = {"key": key, "runners": {}, "offers": (), "is_wanted": False, "is_done": False}
    return SimpleNamespace(**fields | plain | changes)


def test_a_job_has_the_first_state_that_applies():
    assert job_state(status(runners=ONE, is_done=True, is_wanted=True)) == "running"
    assert job_state(status(is_done=True, is_wanted=True)) == "done"
    assert job_state(status(is_wanted=True)) == "waiting"
    assert job_state(status()) == "unoffered"


def test_a_job_has_the_first_problem_that_applies():
    assert job_problem(status(runners=TWO, overdue_seconds=1, failures=1)) == "two runners"
    assert job_problem(status(runners=ONE, overdue_seconds=1, failures=1)) == "overdue"
    assert job_problem(status(runners=ONE, overdue_seconds=0, failures=1)) == "failing"
    assert job_problem(status(runners=ONE, overdue_seconds=0, failures=0)) is None


def test_jobs_that_need_attention_come_first_and_the_rest_by_state_and_key():
    ordered = [
        status("z", runners=ONE, unsuccessful_seconds=1),
        status("y", failures=1),
        status("w", is_wanted=True),
        status("x", is_wanted=True),
        status("v", runners=ONE),
        status("u", is_done=True),
        status("t"),
    ]
    records = job_records(reversed(ordered))
    assert [record["key"] for record in records] == [job.key for job in ordered]


def test_each_field_of_a_record_comes_from_the_field_of_that_name():
    derived = {"state": "running", "problem": "overdue", "offers": ["a"]}
    derived["runners"] = [{"name": "a", "token": 1}]
    copied = {name: name for name in job_records([status()])[0] if name not in derived}
    assert job_records([status(runners=ONE, offers=("a",), **copied)]) == [copied | derived]
