"""The ownership of a job's local state."""

import ast
import re
from pathlib import Path

import pytest

import trio_gossip

PACKAGE = Path(trio_gossip.__file__).parent
FIELDS = {"phase", "turn", "offer"}
MENTION = re.compile(rf"\b({'|'.join(FIELDS)})\b")
SETTERS = {"setattr", "__setattr__", "evolve", "Job"}


def writes(node, owner=None):
    """Yield the class and the field of each write. The class is None unless it writes ``self``."""
    if isinstance(node, ast.ClassDef):
        owner = node.name
    elif isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load):
        yield owner if ast.unparse(node.value) == "self" else None, node.attr
    elif isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] in SETTERS:
        yield from ((None, each.arg) for each in node.keywords)
        yield from ((None, each.value) for each in node.args if isinstance(each, ast.Constant))
    for child in ast.iter_child_nodes(node):
        yield from writes(child, owner)


@pytest.mark.long
def test_only_the_methods_of_a_job_assign_its_phase_its_turn_and_its_offer():
    sources = {path: path.read_text(encoding="utf-8") for path in PACKAGE.rglob("*.py")}
    found = {
        (path.relative_to(PACKAGE).as_posix(), owner, field)
        for path, source in sources.items()
        if "job" in source.lower() and MENTION.search(source)
        for owner, field in writes(ast.parse(source))
        if field in FIELDS and owner in (None, "Job")
    }
    assert found == {("services/_jobs/job.py", "Job", field) for field in FIELDS}
