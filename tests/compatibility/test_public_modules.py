"""Classes, tracebacks and loggers show public names, although their modules are private."""

import importlib
import pickle
import re
import traceback
import typing

import attrs
import pytest

from tests.project.files import ROOT, project_files
from trio_gossip import Address, Config, JoinError, Member

PACKAGES = (
    *("trio_gossip", "trio_gossip_transports", "trio_gossip.codec", "trio_gossip.engine"),
    *("trio_gossip.engine.membership", "trio_gossip.testing", "trio_gossip.web"),
)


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
