"""Schedules at the edges of what is accepted, and their descriptions."""

from datetime import UTC
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import pytest

from trio_gossip._runtime.jobs import cron
from trio_gossip._runtime.jobs.expressions import translate


@pytest.mark.parametrize("zone", [UTC, "UTC"])
def test_utc_needs_no_database_of_time_zones(monkeypatch, zone):
    class Missing(ZoneInfo):
        def __new__(cls, key):
            raise ZoneInfoNotFoundError(key)

    monkeypatch.setattr(cron, "ZoneInfo", Missing)
    assert cron.Cron("@hourly", zone).after(0) == 3600 * 10**6


@pytest.mark.parametrize("text", ["\N{SUPERSCRIPT TWO}", "0"])
def test_a_peers_text_that_only_looks_like_an_interval_has_no_description(text):
    assert cron.describe_schedule(text) == (None, None)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [("cron(0 8 1 * * *)", "0 8 1 * *"), ("0 7-2 * * *", "0 7-23,0-2 * * *")],
    ids=["a wrapped sixth field is the year", "only the weekday 7 is 0"],
)
def test_a_rule_of_the_translation_applies_to_its_own_form(typed, meant):
    assert translate(typed) == (meant.split(), None)
