"""``update_meta`` replaces a member's tags, and says so."""

import pytest

from trio_gossip import LocalProtocolError

TAGS = {"role": "cache"}
WARNING = "erased this member's tags"


@pytest.mark.long
@pytest.mark.parametrize("meta", [b"other", b""])
async def test_erasing_the_tags_warns_once(gossip_network, caplog, meta):
    async with gossip_network.clusters("a", tags=TAGS) as (a,):
        a.update_meta(meta)
        assert a.local.meta == meta
        assert WARNING in caplog.text
        await gossip_network.run_for(61)  # longer than the log's own rate limit
        a.update_meta(b"?role=web")
        a.update_meta(meta)
    assert caplog.text.count(WARNING) == 1


async def test_other_changes_of_the_metadata_do_not_warn(gossip_network, caplog):
    async with gossip_network.clusters("a", tags=TAGS) as (a,):
        with pytest.raises(LocalProtocolError):
            a.update_meta(bytes(513))
        a.update_meta(b"?role=web")
        a.update_tags({"role": None})
        a.update_meta(b"other")
    assert WARNING not in caplog.text
