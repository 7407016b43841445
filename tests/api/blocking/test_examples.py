"""The FastAPI example, which names remote seeds, run against a member on loopback."""

import asyncio
import runpy

import pytest

import trio_gossip
from tests.compatibility.versions import unpack
from tests.project.files import ROOT
from trio_gossip import open_member, start_member

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
SOON = 30


@pytest.fixture(params=["today", "previous"])
def examples(request, tmp_path):
    """Return the examples directory of the working tree or of the previous release."""
    root = ROOT if request.param == "today" else unpack(tmp_path, ["docs/examples"])
    return root / "docs" / "examples"


@pytest.fixture
def a(monkeypatch):
    """Provide a member, which the example joins instead of its remote seeds."""

    def open_here(name, *, join, **more):
        assert join == ["10.0.0.2", "10.0.0.3"]
        return open_member(name, HERE, join=[a.local.address], **more)

    with start_member("a", HERE) as a:
        monkeypatch.setattr(trio_gossip, "open_member", open_here)
        a.answers("shorten")(lambda question: question.payload[-5:])
        a.update_tags({"role": "worker"})
        yield a.within(SOON)


def names(a):
    return {member.name for member in a.members()}


@pytest.mark.long  # only the long tier installs fastapi
def test_a_fastapi_worker_is_a_member_while_it_serves(a, examples):
    pytest.importorskip("fastapi")

    async def serve():
        example = runpy.run_path(str(examples / "web_fastapi.py"))
        async with example["app"].router.lifespan_context(example["app"]):
            assert {*await example["members"]()} == names(a)
            assert len(names(a)) == 2
            assert await example["shorten"]("a long text") == " text"
            return (names(a) - {"a"}).pop()

    name = asyncio.run(asyncio.wait_for(serve(), SOON))
    a.wait_member(name, state="left")
