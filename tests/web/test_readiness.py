"""Whether an isolated member reports that it should get work."""

import pytest

from trio_gossip._api.status import unready_cause


@pytest.mark.parametrize(
    ("quorum", "may_be_isolated", "cause"),
    [("", False, "this member is isolated"), ("", True, None), ("a", False, None)],
)
async def test_an_isolated_member_gets_work_only_on_request_or_with_its_lease(
    gossip_network, monkeypatch, quorum, may_be_isolated, cause
):
    async with gossip_network.cluster("a", quorum=quorum) as a:
        await a.wait_ready()
        assert unready_cause(a) is None
        monkeypatch.setattr(type(a), "is_isolated", True)
        assert unready_cause(a, may_be_isolated=may_be_isolated) == cause
