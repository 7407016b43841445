"""The asyncio and thread examples that name a remote seed, run against a member on loopback."""

import asyncio
import runpy
from contextlib import closing

import pytest

import trio_gossip
import trio_gossip_transports
from tests.compatibility.versions import unpack
from tests.project.files import ROOT
from trio_gossip import open_member, start_member

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
SOON = 30


@pytest.fixture
def version():
    return "0.3"


@pytest.fixture
def examples(version, tmp_path):
    """Return the examples directory of a released version or of the working tree."""
    if version == "today":
        return ROOT / "docs" / "examples"
    return unpack(version, tmp_path, ["docs/examples"]) / "docs" / "examples"


@pytest.fixture
def run(monkeypatch, examples, version):
    """Provide a function that runs an example, which joins ``a`` instead of its remote seeds."""
    seeds = ["10.0.0.2", "10.0.0.3"] if version == "today" else ["10.0.0.2"]
    with start_member("a", HERE) as a:
        for opener in (open_member, start_member):

            def here(name, *, join, opener=opener, **more):
                assert join == seeds
                return opener(name, HERE, join=[a.local.address], **more)

            monkeypatch.setattr(trio_gossip, opener.__name__, here)
            monkeypatch.setattr(trio_gossip_transports, opener.__name__, here)
        a.answers("shorten")(lambda question: question.payload[-5:])
        a.update_tags({"role": "worker"})
        yield a.within(SOON), lambda name: runpy.run_path(str(examples / name))


def names(a):
    return {member.name for member in a.members()}


@pytest.mark.long  # only the long tier installs fastapi
@pytest.mark.parametrize("version", ["today", "0.3"])
def test_a_fastapi_worker_is_a_member_while_it_serves(run):
    pytest.importorskip("fastapi")
    a, run_example = run

    async def serve():
        example = run_example("web_fastapi.py")
        async with example["app"].router.lifespan_context(example["app"]):
            assert {*await example["members"]()} == names(a)
            assert len(names(a)) == 2
            assert await example["shorten"]("a long text") == " text"
            return (names(a) - {"a"}).pop()

    name = asyncio.run(asyncio.wait_for(serve(), SOON))
    a.wait_member(name, state="left")


@pytest.mark.long  # only the long tier installs flask
def test_a_flask_worker_is_a_member_once_started(run):
    pytest.importorskip("flask")
    a, run_example = run
    example = run_example("web_flask.py")
    assert names(a) == {"a"}
    # Each request counts as a user of the member, so the end of a `with` block would not stop it.
    with closing(example["cluster"]()):
        for _ in range(2):
            found = example["app"].test_client().get("/members").json
            assert {*found} == names(a)
            assert len(found) == 2


@pytest.mark.long
def test_the_threads_example_prints_the_expected_output(run, capsys):
    _, run_example = run
    run_example("script_threads.py")
    printed = capsys.readouterr().out.splitlines()
    assert printed[0] == "b'a lon'"
    assert printed[1] in {"b'for t'", "b' busy'"}
    assert {"worker-1 b'for a'", "a b' them'"} <= {*printed}
    assert printed.index("worker-1 writes the report") < printed.index("written")
    assert "MemberLeft" in printed
