"""Each call that a reader can copy from the manual passes ``timeout=``."""

import ast
import re

import pytest

from tests.project.files import project_files
from tests.project.pages import DOCS, code_blocks

pytestmark = [pytest.mark.long, pytest.mark.lint]

CALL_METHOD = re.compile(r"\.(ask|stream)(_any|_owner|_all)?(_json)?\b")


def calls_without_timeout(code):
    if not CALL_METHOD.search(code):
        return  # such a snippet need not be complete enough to parse
    for node in ast.walk(ast.parse(code)):
        match node:
            case ast.Call(func=ast.Attribute(attr=method), keywords=keywords):
                has_timeout = any(keyword.arg == "timeout" for keyword in keywords)
                if CALL_METHOD.fullmatch(f".{method}") and not has_timeout:
                    yield ast.unparse(node)


def test_each_call_in_an_example_or_a_snippet_passes_a_timeout():
    sources = [(path, path.read_text("utf-8")) for path in project_files(DOCS, ".py")]
    for page in project_files(DOCS, ".md"):
        sources += [(page, code) for code in code_blocks(page.read_text("utf-8"), "python")]
    found = [(path.name, call) for path, code in sources for call in calls_without_timeout(code)]
    assert found == []
