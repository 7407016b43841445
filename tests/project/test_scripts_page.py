"""The guide to scripts: its example works, and each way to end has the effect that it states."""

import subprocess
import sys
from contextlib import suppress

import pytest

from tests.project.pages import DOCS
from tests.project.terminal import PATIENCE
from trio_gossip import (
    Gap,
    Key,
    Keyring,
    MemberState,
    PeerUnreachableError,
    open_member,
    start_member,
)

pytestmark = pytest.mark.long

SCRIPT = DOCS / "examples" / "set_price.py"
# The example listens on all interfaces, which a test must not do.
ON_LOOPBACK = ("open_member(cluster=", 'open_member("script", "127.0.0.1:0", cluster=')


def run(folder, *arguments):
    command = [sys.executable, *arguments]
    return subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=PATIENCE, check=False
    )


@pytest.fixture
def options(tmp_path):
    """Save the example and a key file, and return the options of a member that it can join."""
    text = SCRIPT.read_text()
    assert ON_LOOPBACK[0] in text
    (tmp_path / SCRIPT.name).write_text(text.replace(*ON_LOOPBACK))
    Keyring([Key.generate()]).save(tmp_path / "cluster.keys")
    return {"bind": "127.0.0.1:0", "cluster": "shop", "keyring": tmp_path / "cluster.keys"}


@pytest.mark.sockets
def test_the_example_delivers_its_write_and_its_message_and_leaves(options, tmp_path):
    with (
        start_member("web", tags={"role": "server"}, **options) as web,
        web.within(PATIENCE).subscribe("prices", gaps=True) as messages,
    ):
        done = run(tmp_path, SCRIPT.name, "3.50", str(web.local.address))
        assert done.returncode == 0, done.stderr
        assert web.shared.get_text("price") == "3.50"
        assert next(messages).payload == b"3.50"
        web.within(PATIENCE).wait_member("script", state=MemberState.LEFT)


@pytest.mark.sockets
def test_the_example_fails_without_writing_if_its_only_peer_is_no_server(options, tmp_path):
    with start_member("other-script", **options) as other:
        done = run(tmp_path, SCRIPT.name, "3.50", str(other.local.address))
        assert done.returncode == 1
        assert "no server was reached" in done.stderr
        assert other.shared.get_text("price") is None


async def test_an_exception_in_the_block_makes_a_failed_member_and_a_gap(gossip_network):
    async with gossip_network.cluster("web") as web:
        with web.subscribe("prices", gaps=True) as messages:
            with suppress(KeyError):
                async with open_member("script", join=["web"]) as script:
                    script.publish("prices", b"3.50")
                    assert await script.flush_topics() == ()
                    raise KeyError
            await web.wait_member("script", state=MemberState.FAILED)
            assert (await anext(messages)).payload == b"3.50"
            gap = await anext(messages)
    assert isinstance(gap, Gap)
    assert (gap.sender, gap.reason) == ("script", "gone")


async def test_a_script_that_finds_nobody_only_logs_its_lost_messages(gossip_network, caplog):
    async with open_member("script", join=["web"]) as script:
        script.publish("prices", b"3.50")
        assert await script.flush_topics() == ()
        assert await script.expiring("tokens", ttl=60).flush() == ()
    assert "its messages were not delivered" in caplog.text


@pytest.mark.usefixtures("gossip_network")
async def test_a_script_that_finds_nobody_raises_for_its_lost_keys():
    with pytest.raises(PeerUnreachableError, match="reached none of its seeds"):
        async with open_member("script", join=["web"]) as script:
            script.shared.set_text("price", "3.50")
