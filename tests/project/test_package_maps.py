"""The packages' docstrings are the maps of their modules, so they must not point into the void."""

import ast
import re

from tests.project.files import ROOT, project_files


def test_the_docstring_of_each_package_names_only_existing_files():
    files = [f"/{path.relative_to(ROOT).as_posix()}" for path in project_files(ending=".py")]
    packages = [file for file in files if re.fullmatch(r"/trio_gossip/.*__init__\.py", file)]
    docstrings = [ast.get_docstring(ast.parse((ROOT / file[1:]).read_text())) for file in packages]
    named = re.findall(r"``([\w/]+\.py)``", " ".join(filter(None, docstrings)))
    assert len(named) > 50
    assert not [name for name in named if not any(file.endswith(f"/{name}") for file in files)]
