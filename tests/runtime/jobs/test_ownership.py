"""The cache of members by tag, as ``ask_all`` uses it."""


async def test_a_live_member_that_has_yet_to_answer_is_not_reported_as_suspect(gossip_network):
    async with gossip_network.cluster("a") as a, a.ask_all({}, "status", b"") as replies:
        assert replies.missing == {"a": None}
