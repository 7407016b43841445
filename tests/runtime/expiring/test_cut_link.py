"""Expiring keys across a cut link between hosts with several workers, in the kit."""

from __future__ import annotations

import pytest
import trio

from trio_gossip import open_member
from trio_gossip.services._expiring import intake

WRITING, READING, BETWEEN = HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]


async def serve(_name):
    async with open_member(cluster="shop", join=HOSTS):
        await trio.sleep_forever()


@pytest.mark.long
async def test_a_revocation_crosses_a_cut_link_within_three_turns(gossip_network, monkeypatch):
    monkeypatch.setattr(intake, "COMPARE_SECONDS", 3.0)
    network = gossip_network
    for host in HOSTS:
        network.add_host(host)
    async with (
        network.programs(serve, "a0", "a1", "a2", host=WRITING) as writers,
        network.programs(serve, "b0", "b1", "b2", host=READING) as readers,
        network.programs(serve, "c0", "c1", host=BETWEEN),
    ):
        await network.wait_agreed()
        revoked = writers[0].expiring("revoked", ttl=3600)
        copies = [reader.expiring("revoked", ttl=3600) for reader in readers]
        revoked.set("before", b"1")
        await network.run_for(5)
        network.cut(WRITING, READING)
        network.cut(READING, WRITING)

        for turn in range(7):
            revoked.set(f"token {turn}", b"1")
            await network.run_for(intake.COMPARE_SECONDS)
            if turn >= 2:
                assert [copy.get(f"token {turn - 2}") for copy in copies] == [b"1"] * 3

        # The failure of a member would have made the readers compare with all peers at once.
        assert [len(reader.members()) for reader in readers] == [8] * 3
