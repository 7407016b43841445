"""The check that a child process imports the version that its test has asked for.

``importing_from`` puts this folder on the child's path, so Python runs this file at start-up.
Today's code is installed too. A child that imported it in place of a release would pass most tests.
"""

import os
import sys
from importlib.machinery import PathFinder

CODE = os.environ["EXPECTED_CODE"]
EXPECTED_FILES = {
    "trio_gossip": os.path.join(CODE, "trio_gossip", "__init__.py"),
    "trio_gossip_transports": os.path.join(
        CODE, "transports", "trio_gossip_transports", "__init__.py"
    ),
}


class CheckingFinder:
    """An import hook that exits if one of the two packages would come from another folder."""

    def find_spec(self, name, path=None, target=None):
        if name not in EXPECTED_FILES:
            return None
        spec = PathFinder.find_spec(name)
        found = spec.origin if spec else None
        if found != EXPECTED_FILES[name]:
            # Not an ImportError, which a program for several versions may catch.
            sys.exit(f"{name} must come from {CODE}, but Python found {found}")
        return spec


sys.meta_path.insert(0, CheckingFinder())
