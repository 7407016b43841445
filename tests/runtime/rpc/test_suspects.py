"""``ask_all`` reports a suspect member, and does not call it."""

import pytest

from trio_gossip import Call, PeerUnreachableError

NAME = Call("name", str, str)


def answer_with_name(member, called):
    @member.answers(NAME)
    async def name(_: str) -> str:
        called.append(member.local.name)
        return member.local.name


@pytest.mark.long
@pytest.mark.parametrize(
    ("tag", "answering", "missing"),
    [({}, {"a", "b"}, {"c"}), ("name=c", set(), {"c"}), ("name=b", {"b"}, set())],
)
async def test_a_suspect_is_missing_until_it_refutes(gossip_network, tag, answering, missing):
    called = []
    async with gossip_network.clusters("a", "b", "c") as (a, b, c):
        for member in (a, b, c):
            member.update_tags({"name": member.local.name})
            answer_with_name(member, called)
        await gossip_network.run_for(1)

        with gossip_network.isolate("c"):
            await a.wait_member("c", state="suspect")
            async with a.ask_all(tag, NAME, "") as replies:
                assert {name async for name, _ in replies} == answering
            assert a.member("c").state == "suspect"  # nothing has waited for the verdict
        assert set(replies.missing) == missing
        for error in replies.missing.values():
            assert isinstance(error, PeerUnreachableError)
            assert not error.may_have_begun

        await a.wait_member("c", state="alive")
        assert set(called) == answering
        async with a.ask_all(tag, NAME, "") as replies:
            assert {name async for name, _ in replies} == answering | missing
        assert replies.missing == {}
