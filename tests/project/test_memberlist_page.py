"""The page "Coming from memberlist" names real arguments."""

import inspect
import re

import attrs

from tests.project.files import ROOT
from trio_gossip import Config, open_member

PAGE = (ROOT / "docs" / "start/from_memberlist.md").read_text()


def test_every_argument_in_the_tables_exists():
    named = set(re.findall(r"`(\w+)=", PAGE))
    assert named
    assert named <= {*inspect.signature(open_member).parameters, *attrs.fields_dict(Config)}
