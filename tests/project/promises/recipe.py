"""A code block of the manual, to be run as it stands or without its safeguard."""

import ast
from dataclasses import dataclass, replace
from types import SimpleNamespace

from tests.project.pages import DOCS, code_blocks


@dataclass(frozen=True)
class Recipe:
    """The Python code of one block, and the page that has it."""

    page: str
    code: str

    @classmethod
    def find(cls, page, words):
        """Return the only block of a page that contains the words."""
        blocks = code_blocks((DOCS / page).read_text(), "python")
        (code,) = [block for block in blocks if words in block]
        return cls(page, code)

    @classmethod
    def read(cls, example):
        """Return a whole file of examples, which a page links to."""
        return cls(example, (DOCS / example).read_text())

    def without(self, safeguard, *, instead=""):
        """Return the recipe without a piece of its text, which must occur exactly once."""
        assert self.code.count(safeguard) == 1, f"{self.page} has changed: adapt the control"
        return replace(self, code=self.code.replace(safeguard, instead))

    def define(self, **names):
        """Return what the code defines. ``names`` has what the page takes for granted."""
        exec(compile(self.code, self.page, "exec"), names)
        return SimpleNamespace(**names)

    async def run_around(self, serve, **names):
        """Run code that ends inside a member's block, and await ``serve(cluster)`` there."""
        await replace(self, code=f"{self.code}    await serve(cluster)\n").run(**names, serve=serve)

    async def run(self, **names):
        """Run code that awaits at its top level."""
        program = compile(self.code, self.page, "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        await eval(program, names)
