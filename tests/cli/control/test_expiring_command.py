"""The command that shows expiring maps."""

import json

import pytest

from tests.cli.processes import run
from trio_gossip import start_member


@pytest.mark.long
@pytest.mark.sockets
def test_the_command_lists_maps_and_their_keys(socket_folder, monkeypatch):
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(socket_folder))

    def output(*arguments):
        done = run("expiring", *arguments)
        assert (done.exit_code, done.stderr) == (0, "")
        return done.stdout

    with start_member("a", "127.0.0.1:0", control=True) as a:
        assert json.loads(output("--json")) == {"maps": [], "fullness": 0}
        sessions = a.expiring("sessions", ttl=3600)
        sessions.set_text("user/1", "in", ttl=600)
        sessions.set_text("other", "\x1b[2J")
        sessions.delete("user/2")
        _, row, total = output().splitlines()
        assert row.split()[:3] == ["sessions", "2", "3"]
        assert total == "0% of the limit for all maps is used"
        (item,) = json.loads(output("sessions", "user/", "--json"))["items"]
        assert 0 < item.pop("seconds_left") <= 600
        assert item == {"key": "user/1", "owner": "a", "value": "in"}
        assert r"\x1b[2J" in output("sessions")
        assert json.loads(output("unknown", "--json")) == {"items": []}

        values = {"empty": "", "large": "0123456" * 149_796, "small": "v"}
        for key, value in values.items():
            a.expiring("sizes", ttl=60).set_text(key, value)
        items = json.loads(output("sizes", "--json"))["items"]
        assert {item["key"]: item["value"] for item in items} == values
        assert output("sizes").splitlines()[2].endswith(values["large"])
