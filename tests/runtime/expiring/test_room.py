"""The limits of expiring maps are settings, and a member that lacks room says so."""

from __future__ import annotations

import pytest

from trio_gossip import LocalProtocolError
from trio_gossip._bootstrap.resolution import resolve_arguments

TTL = 100
SMALL = [{"expiring_records_max": 2}, {"expiring_bytes_max": 300}]
"""Limits at which a member writes two keys of ``fill``, and accepts four."""


def keys(member):
    return member.expiring("keys", ttl=TTL)


def fill(member, count):
    for number in range(count):
        keys(member).set(str(number), bytes(100))


def lacks_room(member):
    return "no room" in (member.trouble() or ())


@pytest.mark.parametrize(
    ("setting", "limit", "largest"),
    [("expiring_records_max", 3, "'many' has 2"), ("expiring_bytes_max", 1200, "'big' has 1038")],
)
async def test_the_error_names_the_setting_and_the_map_that_takes_the_room(
    gossip_network, setting, limit, largest
):
    async with gossip_network.cluster("a", **{setting: limit}) as a:
        a.expiring("big", ttl=TTL).set("k", bytes(1000))
        for key in "12":
            a.expiring("many", ttl=TTL).delete(key)
        with pytest.raises(LocalProtocolError) as caught:
            a.expiring("revoked", ttl=TTL).set("secret", bytes(100))
        assert a.trouble() is None  # it lacks no key
    message = str(caught.value)
    for part in ("'revoked'", f"the limit is {limit} ", setting, largest):
        assert part in message
    assert "secret" not in message


async def test_a_value_that_exceeds_the_limit_alone_blames_no_other_map(gossip_network):
    async with gossip_network.cluster("a", expiring_bytes_max=50) as a:
        with pytest.raises(LocalProtocolError, match=r"\(expiring_bytes_max\)\. Raise"):
            fill(a, 1)


def test_the_limits_have_variables_and_entries_in_the_file(monkeypatch, tmp_path):
    file = tmp_path / "gossip.toml"
    file.write_text("expiring_records_max = 5\nexpiring_bytes_max = 1_000_000_000")
    monkeypatch.setenv("TRIO_GOSSIP_CONFIG", str(file))
    monkeypatch.setenv("TRIO_GOSSIP_EXPIRING_RECORDS_MAX", "500000")
    found = resolve_arguments({"env": True})
    assert (found["expiring_records_max"], found["expiring_bytes_max"]) == (500_000, 10**9)


@pytest.mark.long
@pytest.mark.parametrize(("small", "has_writer_left"), [(SMALL[0], False), (SMALL[1], True)])
async def test_missing_keys_are_trouble_until_their_records_end(
    gossip_network, caplog, small, has_writer_left
):
    async with (
        gossip_network.cluster("a") as a,
        gossip_network.cluster("b", join=["a"], **small) as b,
        gossip_network.cluster("c", join=["a"], **small),  # it lacks the same keys
    ):
        fill(a, 4)
        assert await keys(a).flush() == ()
        assert b.trouble() is None
        keys(a).set("more", bytes(100))
        with pytest.raises(LocalProtocolError, match="expiring_records_max"):
            await keys(a).flush()
        assert a.trouble() is None
        if has_writer_left:
            await a.leave()
        for _ in range(16):
            await gossip_network.run_for(5)
            assert lacks_room(b)
        assert "expiring_bytes_max" in b.trouble()[1]
        assert "had no room" in caplog.text
        await gossip_network.run_for(30)
        assert b.trouble() is None


@pytest.mark.long
async def test_the_trouble_ends_once_the_last_missing_key_is_fetched(gossip_network):
    async with (
        gossip_network.cluster("a") as a,
        gossip_network.cluster("b", join=["a"], expiring_records_max=1) as b,
    ):
        a.expiring("brief", ttl=1).set("k", b"")
        keys(a).set("longer", b"")
        lasting = a.expiring("lasting", ttl=3600)
        for key in "12":
            lasting.set(key, b"")
        await gossip_network.run_for(TTL)
        assert len(b.expiring("lasting", ttl=3600).items()) == 1
        assert lacks_room(b)
        await gossip_network.run_for(TTL)
        assert len(b.expiring("lasting", ttl=3600).items()) == 2
        assert b.trouble() is None


@pytest.mark.long
@pytest.mark.parametrize("small", SMALL)
async def test_keys_of_a_store_that_do_not_fit_are_trouble_and_stay_in_the_file(
    gossip_network, small
):
    async with gossip_network.cluster("a", store="gossip.db") as a:
        fill(a, 10)
        await keys(a).flush()
    async with gossip_network.cluster("a", store="gossip.db", **small) as a:
        await a.wait_ready()
        assert len(keys(a).items()) == 4
        assert lacks_room(a)
    async with gossip_network.cluster("a", store="gossip.db") as a:
        await a.wait_ready()
        assert len(keys(a).items()) == 10
        assert a.trouble() is None


@pytest.mark.long
async def test_records_whose_time_is_over_keep_no_key_of_a_store_out(gossip_network):
    async with gossip_network.cluster("a", store="gossip.db") as a:
        fill(a, 10)
        a.expiring("revoked", ttl=3600).set("token", b"1")
        await keys(a).flush()
    await gossip_network.run_for(TTL + 61)
    async with gossip_network.cluster("a", store="gossip.db", expiring_records_max=2) as a:
        await a.wait_ready()
        assert a.expiring("revoked", ttl=3600).get("token") == b"1"
        assert a.trouble() is None
