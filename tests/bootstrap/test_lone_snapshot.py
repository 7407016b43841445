"""The snapshot of a member that has lost all of its peers."""

import pytest

from trio_gossip._bootstrap.snapshot import Snapshot


@pytest.mark.long
async def test_a_member_that_is_cut_off_for_long_keeps_its_peers_in_the_file(
    gossip_network, tmp_path
):
    file = tmp_path / "members"
    snapshot = Snapshot(str(file))
    async with gossip_network.clusters("me", "peer", gone_time=1.0) as (me, peer):
        await snapshot.write(me)
        gossip_network.isolate("me")
        await gossip_network.run_for(60)
        assert (len(me.members()), len(me.gone())) == (1, 0)
        await snapshot.write(me)
        assert f"{peer.local.address} peer" in file.read_text()
