"""The code blocks of the guide to frameworks."""

import pytest

from tests.project.pages import DOCS, code_blocks

PAGE = (DOCS / "guides/frameworks.md").read_text()
EXAMPLES = sorted((DOCS / "examples/frameworks").glob("*.py"))


def block(heading, language):
    """Return the first code block in a language after a heading."""
    return code_blocks(PAGE.partition(f"# {heading}\n")[2], language)[0]


def server_script(heading):
    """Return the commands that start a section's server, or skip if its packages are missing."""
    install, _, script = block(heading, "sh").partition("\n")
    for package in install.removeprefix("pip install ").split():
        pytest.importorskip(package)
    return script.strip()
