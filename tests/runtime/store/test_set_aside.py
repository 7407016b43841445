"""A store in which version 0.6 has set keys aside opens whole."""

import os
import subprocess
import sys

import pytest

from tests.compatibility.mixed import PATIENCE
from tests.compatibility.versions import importing_from, unpack
from trio_gossip import LocalProtocolError, start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

WRITER = """
import trio
from trio_gossip import open_member

async def until(condition):
    while not condition():
        await trio.sleep(0.01)

async def main():
    options = {"bind": "127.0.0.1:0", "state_records_max": 8, "leave_linger": 0}
    async with open_member("a", store="a.db", **options) as a:
        for key in ("flag", "x", "y", "z"):
            a.shared.set_text(key, key)
        options |= {"store": "b.db", "join": [a.local.address]}
        async with open_member("b", **options) as b:
            await until(lambda: b._driver.state.lineage.origin == a._driver.state.lineage.origin)
        for key in ("x", "y", "z", *map(str, range(20))):
            a.shared.delete(key)
    async with open_member("a", **options | {"store": "a.db", "join": []}) as a:
        async with open_member("b", **options | {"join": [a.local.address]}) as b:
            await until(lambda: len(b.shared.items_set_aside()) == 3)

trio.run(main)
"""


def test_keys_that_are_set_aside_are_named_listed_and_restored(tmp_path, caplog):
    code = unpack("0.6", tmp_path / "old")
    env = os.environ | importing_from(code)
    command = [sys.executable, "-c", WRITER]
    subprocess.run(command, cwd=tmp_path, env=env, check=True, timeout=PATIENCE)

    def start():
        caplog.clear()
        return start_member("b", "127.0.0.1:0", store=tmp_path / "b.db", leave_linger=0)

    with start() as b:
        assert "b.db' has shared keys that version 0.6 has set aside: 'x', 'y', 'z';" in caplog.text
        assert [each.value for each in b.shared.items_set_aside()] == [b"x", b"y", b"z"]
        with pytest.raises(LocalProtocolError, match="has not set the key 'flag' aside"):
            b.shared.restore("x", "flag")
        assert b.shared.restore("x") == ["x"]
        b.shared.delete("y")
    with start() as b:
        assert "set aside: 'z';" in caplog.text
        assert b.shared.restore() == ["z"]
    with start() as b:
        assert [each.value for each in b.shared.items()] == [b"flag", b"x", b"z"]
        assert "set aside" not in caplog.text
