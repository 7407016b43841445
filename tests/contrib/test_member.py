"""The code that both adapters share, which needs neither framework."""

import os
import sys
from importlib import import_module

import pytest

from trio_gossip.contrib import _member


@pytest.mark.parametrize("extra", ["channels", "socketio"])
def test_the_import_error_names_the_missing_extra(extra, monkeypatch):
    for name in [name for name in sys.modules if name.startswith(f"{extra}.")]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, extra, None)
    monkeypatch.delitem(sys.modules, f"trio_gossip.contrib.{extra}", raising=False)
    with pytest.raises(ModuleNotFoundError, match=rf"needs? trio-gossip\[{extra}\]"):
        import_module(f"trio_gossip.contrib.{extra}")


@pytest.mark.parametrize(
    ("options", "bind"),
    [
        ({}, "127.0.0.1"),
        ({"join": ["seed"]}, None),
        ({"advertise": "here"}, None),
        ({"bind": "[::1]"}, "[::1]"),
    ],
)
def test_a_member_stays_on_loopback_unless_other_hosts_are_configured(options, bind, monkeypatch):
    def start_member(**arguments):
        raise LookupError(arguments)

    monkeypatch.setattr(_member, "start_member", start_member)
    with pytest.raises(LookupError) as raised:
        _member.ProcessMember({"name": "web-{pid}", **options}).start()
    (arguments,) = raised.value.args
    assert arguments.get("bind") == bind
    assert arguments["name"] == f"web-{os.getpid()}"
