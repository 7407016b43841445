"""Print the lowest versions that ``pyproject.toml`` allows, as constraints for pip.

``make test-lowest`` installs with them in place of ``constraints.txt``. Packages that
``pyproject.toml`` does not name are left to pip, because a pinned version may not fit: each
pydantic needs its own pydantic-core. This runs before anything is installed, so it uses only the
standard library.
"""

import re
import tomllib
from pathlib import Path

PYPROJECT = Path(__file__).resolve().parent.parent / "pyproject.toml"

REQUIREMENT = re.compile(r"(?P<name>[\w.-]+)(\[[\w,-]+\])?>=(?P<floor>\d+(\.\d+)*)(,.*)?")
"""A name, any extras, the lower bound, and any further bounds."""


def requirements_of(pyproject):
    """Return the requirements of the package, its extras and the quick tests."""
    requirements = list(pyproject["project"]["dependencies"])
    for extra in pyproject["project"]["optional-dependencies"].values():
        requirements += extra
    return requirements + pyproject["dependency-groups"]["test"]


def lowest_constraints(requirements):
    """Return a line ``name==version`` for each package, with its lowest version that fits all.

    Raises:
        ValueError: A requirement does not start with a lower bound.
    """
    floors = {}
    for requirement in requirements:
        match = REQUIREMENT.fullmatch(requirement)
        if match is None:
            raise ValueError(f"cannot find the lower bound of {requirement!r}; write NAME>=1.2")
        floors.setdefault(match["name"], []).append(match["floor"])
    return [f"{name}=={max(floors[name], key=_numbers)}" for name in sorted(floors)]


def _numbers(version):
    return [int(part) for part in version.split(".")]


if __name__ == "__main__":
    pyproject = tomllib.loads(PYPROJECT.read_text())
    print("\n".join(lowest_constraints(requirements_of(pyproject))))
