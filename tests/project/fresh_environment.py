"""Install this tree's wheel into a new virtual environment, without a network.

The dependencies are links to the installed ones. Only those that the wheel declares are linked,
so a program that needs an undeclared one fails, as it would for a user.
"""

import subprocess
import sys
import venv
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement

from tests.project.files import ROOT


def create_environment(folder: Path) -> None:
    """Create an environment that holds only the wheel."""
    venv.create(folder, symlinks=True)
    python = folder / "bin" / "python"
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder]
    subprocess.run(build, cwd=ROOT, check=True)
    (wheel,) = folder.glob("*.whl")
    pip = [sys.executable, "-m", "pip", "--isolated", "--python", python]
    subprocess.run([*pip, "install", "--no-index", "--no-deps", wheel], cwd=folder, check=True)


def link_requirement(folder: Path, requirement: Requirement) -> None:
    """Add a distribution to the environment, with all that it and its extras require."""
    (site,) = folder.glob("lib/*/site-packages")
    found, *_ = metadata.distributions(name=requirement.name, path=[str(site), *sys.path])
    for name in {file.parts[0] for file in found.files} - {"..", "__pycache__"}:
        if not (site / name).exists():
            (site / name).symlink_to(found.locate_file(name))
    extras = [{"extra": extra} for extra in ("", *requirement.extras)]
    for needed in map(Requirement, found.requires or ()):
        if needed.marker is None or any(map(needed.marker.evaluate, extras)):
            link_requirement(folder, needed)
