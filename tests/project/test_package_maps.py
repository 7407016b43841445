"""The packages' docstrings are the maps of their modules, so they must not point into the void."""

import ast
import re

import pytest

from tests.project.files import ROOT, project_files


@pytest.mark.long
def test_the_docstring_of_each_package_names_only_existing_files():
    files = [f"/{path.relative_to(ROOT).as_posix()}" for path in project_files(ending=".py")]
    packages = [file for file in files if re.fullmatch(r"/trio_gossip/.*__init__\.py", file)]
    docstrings = [ast.get_docstring(ast.parse((ROOT / file[1:]).read_text())) for file in packages]
    named = re.findall(r"``([\w/]+\.py)``", " ".join(filter(None, docstrings)))
    assert len(named) > 50
    assert not [name for name in named if not any(file.endswith(f"/{name}") for file in files)]


def test_the_map_of_the_runtime_lists_each_module_and_package_once():
    folder = ROOT / "trio_gossip/_runtime"
    present = set()
    for path in project_files(folder, ".py"):
        name, slash, _ = path.relative_to(folder).as_posix().partition("/")
        present.add(name + slash)
    present.remove("__init__.py")

    listed = re.findall(r"\* ``(\S+)``:", (folder / "__init__.py").read_text())
    assert sorted(listed) == sorted(present), (
        "give each module and package one entry in trio_gossip/_runtime/__init__.py"
    )
