"""Imports, pickles and logger names of released versions keep working, under public names."""

from __future__ import annotations

import importlib
import os
import pickle
import pkgutil
import re
import subprocess
import sys
import traceback
import typing

import attrs
import pytest

import trio_gossip
import trio_gossip_transports
from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT, project_files
from trio_gossip import Address, Config, JoinError, Member
from trio_gossip._moved import MOVED
from trio_gossip_transports import TLSPacketStatistics, TLSStatistics

PACKAGES = (
    *("trio_gossip", "trio_gossip_transports", "trio_gossip.codec", "trio_gossip.engine"),
    *("trio_gossip.engine.membership", "trio_gossip.testing", "trio_gossip.web"),
)

LIST_DEFINITIONS = f"""
import importlib, inspect
for package in {PACKAGES}:
    module = importlib.import_module(package)
    for name in module.__all__:
        value = getattr(module, name)
        if inspect.isclass(value) or inspect.isfunction(value):
            print(f"{{package}}:{{name}} {{value.__module__}}:{{value.__name__}}")
"""

VALUES = """
import trio_gossip as g
address = g.Address("10.0.0.1", 7946)
config = g.Config.wan(name="a", tags={"role": "web"}, advertise=address)
member = g.Member("a", address, g.MemberState.ALIVE, 3, b"meta", config.versions)
member.tags
values = [address, config, member, g.MemberJoined(member)]
errors = [
    g.JoinError("no seed", [g.PeerUnreachableError("silent", may_have_begun=False)]),
    g.BroadcastRateError("too fast", 0.5),
    *(error("text") for error in (g.ConfigError, g.AnswerError, g.NameTakenError)),
]
"""


def run(script, code=ROOT):
    """Run a script in a new process that imports the packages from ``code``; return its output."""
    environment = os.environ | importing_from(code)
    command = [sys.executable, "-c", script]
    done = subprocess.run(command, env=environment, capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return unpack("0.3", tmp_path_factory.mktemp("released"))


@pytest.mark.long
def test_every_public_name_is_importable_from_the_module_that_defined_it(released):
    pairs = [line.split() for line in run(LIST_DEFINITIONS, released).decode().splitlines()]
    assert ["trio_gossip:JoinError", "trio_gossip.errors:JoinError"] in pairs
    for public, old in pairs:
        assert pkgutil.resolve_name(old) is pkgutil.resolve_name(public), old


@pytest.mark.long
def test_pickles_of_a_released_version_load(released):
    dump = "import pickle, sys; sys.stdout.buffer.write(pickle.dumps((values, errors)))"
    data = run(VALUES + dump, released)
    assert b"trio_gossip.errors" in data
    values, errors = pickle.loads(data)
    expected = {}
    exec(VALUES, expected)
    assert values == expected["values"]
    assert [repr(each) for each in errors] == [repr(each) for each in expected["errors"]]
    assert errors[0].exceptions[0].may_have_begun is False


@pytest.mark.long
def test_pickled_declarations_of_0_15_load(tmp_path):
    script = (
        "import pickle, sys, trio_gossip as g\n"
        "declared = [g.Call('greet', str, str), g.Topic('news', int), g.SharedValue('cap', int)]\n"
    )
    dump = "sys.stdout.buffer.write(pickle.dumps(declared))"
    loaded = pickle.loads(run(script + dump, unpack("0.15", tmp_path)))
    expected = {}
    exec(script, expected)
    assert repr(loaded) == repr(expected["declared"])


DECLARATIONS = """
import pickle, sys, trio_gossip as g
declared = [g.Call("greet", str, str), g.Topic("news", int), g.SharedValue("cap", list[int])]
"""


@pytest.mark.long
@pytest.mark.parametrize("version", ["0.15", "0.16"])
def test_pickled_declarations_pass_to_and_from_a_released_version(version, tmp_path):
    expected = {}
    exec(DECLARATIONS, expected)
    script = (
        f"loaded = pickle.loads({pickle.dumps(expected['declared'])!r})\n"
        "assert repr(loaded) == repr(declared)\n"
        "assert loaded[0]._dump_request('hi') == declared[0]._dump_request('hi')\n"
        "sys.stdout.buffer.write(pickle.dumps(declared))"
    )
    loaded = pickle.loads(run(DECLARATIONS + script, unpack(version, tmp_path)))
    assert repr(loaded) == repr(expected["declared"])
    assert loaded[0]._dump_request("hi") == b'"hi"'


def test_the_old_path_of_the_cluster_has_its_functions_and_the_types_of_its_methods():
    for name in ("Cluster", "open_cluster", "serve_cluster", "Member", "ClusterStoppedError"):
        assert pkgutil.resolve_name(f"trio_gossip.cluster:{name}") is getattr(trio_gossip, name)


@pytest.mark.parametrize("old", [old for old, new in MOVED.items() if new])
def test_an_old_import_path_is_an_alias_of_the_current_module(old):
    module = importlib.import_module(old)
    assert module is importlib.import_module(MOVED[old])
    assert module.__spec__.name == MOVED[old]


@pytest.mark.long
def test_an_old_path_works_as_the_first_import_of_a_process():
    run(
        "from trio_gossip.services.keys.report import KeyReport\n"
        "from trio_gossip_transports.tls_contexts import tls_contexts\n"
        "import trio_gossip, trio_gossip_transports\n"
        "assert trio_gossip.errors.JoinError is trio_gossip.JoinError\n"
        "assert trio_gossip_transports.tls_contexts is tls_contexts\n"
    )


def test_a_path_that_never_existed_is_not_found():
    with pytest.raises(ModuleNotFoundError, match=r"trio_gossip\.outside\.nothing"):
        importlib.import_module("trio_gossip.outside.nothing")


def test_a_renamed_public_constant_keeps_its_released_name():
    assert pkgutil.resolve_name("trio_gossip.codec.messages:PARCEL_BYTES_MAX") == 64 * 1024


def test_the_transports_package_exports_open_member_and_start_member():
    assert trio_gossip_transports.open_member is trio_gossip.open_member
    assert trio_gossip_transports.start_member is trio_gossip.start_member


@pytest.mark.parametrize("package", PACKAGES)
def test_public_classes_name_a_public_module(package):
    module = importlib.import_module(package)
    for value in (getattr(module, name) for name in module.__all__):
        if isinstance(value, type):
            assert "._" not in repr(value), "use exported_from()"
            assert "._" not in value.__module__, "use exported_from()"
            assert pickle.loads(pickle.dumps(value)) is value


def test_a_traceback_shows_the_public_name():
    lines = traceback.format_exception_only(JoinError("no seed", [OSError()]))
    assert lines[0] == "trio_gossip.JoinError: no seed\n"


def test_annotations_of_public_classes_can_be_resolved():
    assert typing.get_type_hints(Member)["address"] is Address
    assert typing.get_type_hints(Config).keys() == attrs.fields_dict(Config).keys()


@pytest.mark.long
def test_no_logger_has_a_private_name():
    for path in project_files(ROOT / "trio_gossip", ".py") + project_files(
        ROOT / "transports", ".py"
    ):
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for name in re.findall(r"getLogger\((.+?)\)", path.read_text()):
            assert "._" not in name.replace("__name__", module), module


def test_tls_statistics_take_the_arguments_of_released_versions():
    packets = TLSPacketStatistics(1, 2, {}, 3, 4, {}, 5, 6)
    statistics = TLSStatistics(1, 2, {}, {}, 3, 4, 5, packets, None)
    assert (packets.bytes_sent, packets.bytes_received, statistics.certificate_ends) == (0, 0, {})


def test_the_old_path_of_the_codec_keeps_its_constants():
    wire = importlib.import_module("trio_gossip.codec.wire")
    assert {"CHUNK_BYTES", "CLAIMS_KEPT", "PACKET_BYTES_MAX", "PARTS_MAX"} <= set(vars(wire))
