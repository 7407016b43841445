"""The code that both adapters share, which needs neither framework."""

import sys
from enum import Enum, StrEnum
from importlib import import_module
from unittest.mock import Mock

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
        _member.ProcessMember(options).start()
    (arguments,) = raised.value.args
    assert arguments.get("bind") == bind


@pytest.mark.parametrize(
    ("variables", "bind"),
    [({}, "127.0.0.1"), ({"JOIN": "seed"}, None), ({"BIND": "::1", "NAME": "web"}, "::1")],
)
def test_variables_override_the_defaults_of_an_adapter(variables, bind, monkeypatch):
    def start_member(**arguments):
        raise LookupError(arguments)

    monkeypatch.setattr(_member, "start_member", start_member)
    for name, value in variables.items():
        monkeypatch.setenv(f"TRIO_GOSSIP_{name}", value)
    with pytest.raises(LookupError) as raised:
        _member.ProcessMember({"env": True}).start()
    (arguments,) = raised.value.args
    assert arguments.get("bind") == bind
    assert arguments["name"].startswith(variables.get("NAME", "{host}-{pid}-"))


@pytest.mark.parametrize(("options", "seconds"), [({}, 2), ({"start_timeout": None}, None)])
def test_a_request_does_not_wait_for_keys_that_its_adapter_never_reads(
    options, seconds, monkeypatch
):
    start_member = Mock(side_effect=LookupError)
    monkeypatch.setattr(_member, "start_member", start_member)
    with pytest.raises(LookupError):
        _member.ProcessMember(options).start()
    assert start_member.call_args.kwargs["start_timeout"] == seconds


@pytest.mark.parametrize(("guess", "meant"), [("hosts", "join"), ("capacty", "capacity")])
def test_an_unknown_option_is_reported_when_the_adapter_is_created(guess, meant):
    with pytest.raises(TypeError, match=f"did you mean '{meant}'"):
        _member.ProcessMember({guess: 1}, ["capacity"])


@pytest.mark.long
@pytest.mark.parametrize(
    ("module", "adapter", "argument"),
    [("channels", "GossipChannelLayer", "prefix"), ("socketio", "GossipManager", "channel")],
)
def test_an_adapter_warns_if_an_enums_label_names_its_topics(module, adapter, argument, caplog):
    pytest.importorskip(module)
    create = getattr(import_module(f"trio_gossip.contrib.{module}"), adapter)
    create(**{argument: StrEnum("Apps", {"CHAT": "chat"}).CHAT})
    assert caplog.messages == []
    create(**{argument: Enum("Apps", {"CHAT": "chat"}, type=str).CHAT})
    (warning,) = caplog.messages
    assert "pass the text 'Apps.CHAT'" in warning
