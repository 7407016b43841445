"""The commands in all documents can be pasted into zsh, the default shell of macOS.

At its prompt, zsh does not take ``#`` for a comment, and it rejects a pattern that matches no file.
"""

import re
from textwrap import dedent

import pytest

from tests.project.files import ROOT, project_files
from tests.project.pages import CODE_BLOCK

MARKDOWN_FILES = project_files(ending=".md")
DOCUMENTS = [*MARKDOWN_FILES, *project_files(ending=".rst")]
SHELLS = {"sh", "bash", "zsh", "shell"}

RST_BLOCK = re.compile(
    r"^( *)\.\. code(?:-block)?:: (?P<language>\S+)\n(?P<body>(?:\1 .*\n|\n)+)", re.MULTILINE
)
AFTER_PROMPT = re.compile(r"^[$#] ((?:.*\\\n)*.*)", re.MULTILINE)
QUOTED = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|\$\?""")
COMMENT_OR_PATTERN = re.compile(r"(?<![^\s;&|])#|[*?\[]")


def commands_in(document: str) -> list[str]:
    """Return the lines of shell blocks, and what follows the prompts in console blocks."""
    commands = []
    for block in (*CODE_BLOCK.finditer(document), *RST_BLOCK.finditer(document)):
        body = dedent(block["body"]).strip()
        if block["language"] in SHELLS:
            commands += body.splitlines()
        elif block["language"] == "console":
            commands += AFTER_PROMPT.findall(body)
    return commands


def can_be_pasted(command: str) -> bool:
    unquoted = QUOTED.sub("_", command)
    return not COMMENT_OR_PATTERN.search(unquoted)


@pytest.mark.long
def test_no_command_has_a_comment_or_an_unquoted_pattern():
    faulty = [
        f"{path.relative_to(ROOT)}: {command}"
        for path in DOCUMENTS
        for command in commands_in(path.read_text(encoding="utf-8"))
        if not can_be_pasted(command)
    ]
    assert not faulty


def test_no_markdown_block_escapes_the_check_by_naming_no_language():
    for path in MARKDOWN_FILES:
        for block in CODE_BLOCK.finditer(path.read_text(encoding="utf-8")):
            assert block["language"], f"{path}: {block['body']}"


@pytest.mark.parametrize(
    ("document", "commands"),
    [
        ("```python\nx\n```\nProse\n```sh\none\ntwo\n```\n", ["one", "two"]),
        ("* Item\n\n  .. code-block:: bash\n\n     one\n\n  Prose\n", ["one"]),
        ("```console\n$ one \\\n  more\n[output]\n# two\n```\n", ["one \\\n  more", "two"]),
    ],
    ids=["markdown", "nested", "console"],
)
def test_commands_are_told_from_prose_prompts_and_output(document, commands):
    assert commands_in(document) == commands


@pytest.mark.parametrize(
    "command", ["make  # it's quick", "# first", "pip install .[cli]", "curl host/?a=1", "rm *.db"]
)
def test_a_comment_or_an_unquoted_pattern_is_noticed(command):
    assert not can_be_pasted(command)


@pytest.mark.parametrize(
    "command", ['pip install ".[cli]"', "echo 'a # b?'", r"echo \*", "echo $?", "curl host/#top"]
)
def test_quoted_and_harmless_characters_are_allowed(command):
    assert can_be_pasted(command)
