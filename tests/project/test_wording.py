"""Names and docstrings use the field's terms; ARCHITECTURE.md has the glossary."""

import ast
import re
from functools import cache

import pytest

from tests.project.files import ROOT, project_files

FOLDERS = ("trio_gossip", "transports", "benchmarks", "docs", "tests")

RETIRED_WORDS = {
    *("talk", "talks", "conduit", "conduits", "asking", "askings", "befallen", "namesake"),
    *("parcel", "parcels", "inquiry", "interview", "interviews", "testify", "acquit", "scanner"),
    *("carrier", "mail"),
}
"""Words that no name may contain."""

PUBLIC_NAMES = {"befallen", "PARCEL_BYTES_MAX"}
"""Attributes of public classes and modules, which keep their names."""

VAGUE_METHODS = {
    "take": ("trio_gossip/codec/", "trio_gossip/engine/_queue/lanes.py"),  # Codec.room()
    "tell": (  # Host, and msgpack's Unpacker
        "trio_gossip/services/base.py",
        "trio_gossip/engine/_streams/requests.py",
        "trio_gossip/_util/messagepack.py",
    ),
    "bump": (  # Host and Engine
        "trio_gossip/services/base.py",
        "trio_gossip/engine/_streams/requests.py",
        "trio_gossip/engine/_view.py",
    ),
    "begin": ("trio_gossip/testing/",),  # Checker, Kind, Playing and NativeSealing
    "note": ("trio_gossip/testing/simulation/simulation.py",),
    "say": (),
}
"""Verbs too vague to name a function, each with the places where a public interface requires it."""

QUESTION = re.compile(r"(What|Whether|When|Where|Who|Whom|Whose|Which|Why|How)\b")

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


@cache
def trees(folder):
    paths = project_files(ROOT / folder, ".py")
    return {str(path.relative_to(ROOT)): ast.parse(path.read_text()) for path in paths}


def source():
    return trees("trio_gossip") | trees("transports")


def defined_names(tree):
    """Yield the name of each class, function, argument, variable and attribute in a module."""
    for node in ast.walk(tree):
        if isinstance(node, (ast.ClassDef, *FUNCTIONS)):
            yield node.name
        elif isinstance(node, ast.arg):
            yield node.arg
        elif isinstance(node, ast.Name | ast.Attribute) and isinstance(node.ctx, ast.Store):
            yield node.id if isinstance(node, ast.Name) else node.attr


def words_of(name):
    return {word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", name)}


def test_names_are_split_into_words_in_every_style():
    for name in ("_OpenTalk", "open_talk", "OPEN_TALK"):
        assert words_of(name) == {"open", "talk"}


@pytest.mark.long
@pytest.mark.parametrize("folder", FOLDERS)
def test_no_name_has_a_retired_word(folder):
    found = {
        f"{path}: {name}"
        for path, tree in trees(folder).items()
        for name in (path, *defined_names(tree))
        if words_of(name) & RETIRED_WORDS and name not in PUBLIC_NAMES
    }
    assert not found, "\n".join(sorted(found))


@pytest.mark.long
def test_only_public_methods_have_vague_names():
    found = [
        f"{path}: {node.name}"
        for path, tree in source().items()
        for node in ast.walk(tree)
        if isinstance(node, FUNCTIONS) and node.name.strip("_") in VAGUE_METHODS
        if not path.startswith(VAGUE_METHODS.get(node.name, ()))
    ]
    assert not found, "\n".join(found)


@pytest.mark.long
@pytest.mark.parametrize("folder", FOLDERS)
def test_no_docstring_starts_with_a_question_word(folder):
    found = [
        f"{path}:{node.lineno}"
        for path, tree in trees(folder).items()
        for node in ast.walk(tree)
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        if QUESTION.match(str(node.value.value))
    ]
    assert not found, "\n".join(found)
