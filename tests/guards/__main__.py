"""The command behind ``make guards``. It prepares the copy, and runs pytest in it."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.guards import trials
from tests.guards.areas import AREAS, ROOT
from tests.guards.conditions import find_conditions, with_switches
from tests.own_network import can_have_own_network, enter_own_network


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make guards", description=__doc__)
    parser.add_argument("area", choices=AREAS)
    parser.add_argument("--commented", action="store_true", help="only conditions with a comment")
    parser.add_argument("--only", default="", help="a regular expression for the path or code")
    parser.add_argument("--long", action="store_true", help="use the long tests too")
    parser.add_argument("--seconds", type=float, default=2, help="of tests for each condition")
    parser.add_argument("--fresh", action="store_true", help="forget the results so far")
    parser.add_argument("--folder", type=Path, default=ROOT / ".venv" / "guards")
    return parser.parse_args()


def write_if_changed(path: Path, data: bytes) -> None:
    """Write a file, unless it has this content. Its cached bytecode then stays valid."""
    if not path.exists() or path.read_bytes() != data:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)


def update_copy(copy: Path, planted: dict[str, str]) -> None:
    """Make the copy equal to the work tree, except for the sources with switches."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listing = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    names = [name for name in listing.split("\0") if (ROOT / name).is_file()]
    for name in names:
        data = planted[name].encode() if name in planted else (ROOT / name).read_bytes()
        write_if_changed(copy / name, data)
    for path in copy.glob("*/**/*.py"):
        if not (ROOT / path.relative_to(copy)).exists():
            path.unlink()
    shutil.copy(Path(__file__).with_name("switch.py"), copy / "sitecustomize.py")


def plant(paths: list[str]) -> tuple[dict[str, str], list[dict]]:
    """Return the sources with their switches, and the conditions in the order of their numbers."""
    planted = {}
    plan = []
    for path in paths:
        source = (ROOT / path).read_text()
        found = find_conditions(path, source)
        planted[path] = with_switches(source, list(enumerate(found, start=len(plan))))
        plan += [
            {"name": each.name, "line": each.node.lineno, "comment": each.comment} for each in found
        ]
    return planted, plan


def main() -> int:
    options = parse_options()
    if not can_have_own_network():
        sys.exit("this needs a network namespace: run it as root, or under `unshare -r`, with `ip`")
    enter_own_network()  # a member without one of its guards may send anywhere

    area = AREAS[options.area]
    copy = options.folder.resolve() / options.area
    planted, conditions = plant(area.source_files())
    update_copy(copy, planted)
    plan = {
        "conditions": conditions,
        "seconds": options.seconds,
        "only": options.only,
        "commented": options.commented,
    }
    (copy / trials.PLAN).write_text(json.dumps(plan))
    if options.fresh:
        (copy / trials.RESULTS).unlink(missing_ok=True)

    marks = "not slow and not peers" + ("" if options.long else " and not long")
    command = [sys.executable, "-m", "pytest", "-qq", "-s", "-p", trials.__name__, "-m", marks]
    paths = os.pathsep.join([str(copy), str(copy / "transports")])
    environment = os.environ | {"PYTHONPATH": paths, "PYTHONDONTWRITEBYTECODE": ""}
    return subprocess.call([*command, *area.test_paths()], cwd=copy, env=environment)


if __name__ == "__main__":
    sys.exit(main())
