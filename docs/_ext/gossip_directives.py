"""Sphinx directives that fill the reference with values from the code, and checks of the pages.

* ``.. limits-table:: trio_gossip.engine Config.members_max`` lists the limits of modules, or single
  limits, with their docstrings. It omits a module's caches and its internal timers.
* ``.. counters-table:: state`` lists one section of ``counters.toml``.
"""

from __future__ import annotations

from abc import abstractmethod
from pkgutil import resolve_name
from typing import Any

from bounds import bound, counted, documented, limits, listed, meanings
from defaults import show_values
from docutils import nodes
from docutils.statemachine import StringList
from signatures import async_prefix, describe_options
from sources import find_missing_phrases, find_stale_keys
from sphinx.addnodes import desc_annotation, desc_signature, pending_xref
from sphinx.application import Sphinx
from sphinx.environment import BuildEnvironment
from sphinx.ext.napoleon import GoogleDocstring
from sphinx.util import logging
from sphinx.util.docutils import SphinxDirective


class _Table(SphinxDirective):
    """Base class of directives that render rows of reST as a list table."""

    @abstractmethod
    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""

    def run(self) -> list[nodes.Node]:
        lines = [".. list-table::", "   :header-rows: 1", "   :stub-columns: 1", ""]
        for row in self.rows():
            lines += [f"   {'* -' if not at else '  -'} {cell}" for at, cell in enumerate(row)]
        holder = nodes.container()
        self.state.nested_parse(StringList(lines, self.get_source_info()[0]), 0, holder)
        return holder.children


class LimitsTable(_Table):
    """Table of the limits in the given modules, or of single limits given by full name."""

    required_arguments = 1
    final_argument_whitespace = True

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        rows = [["Name", "Value", "Meaning, and what happens at the limit"]]
        known = limits()
        for wanted in self.arguments[0].split():
            for name in listed(wanted):
                short = ".".join(name.removeprefix("Config.").split(".")[-2:])
                counters = ", ".join(f"``{each}``" for each in counted(name))
                meaning = known.get(name) or documented()[name]
                text = f"{meaning} Counters: {counters}." if counters else meaning
                rows.append([f"``{short}``", bound(name)[1], text])
        return rows


class CountersTable(_Table):
    """Table of the counters of one theme."""

    required_arguments = 1

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        counters = meanings()[self.arguments[0]].items()
        return [["Counter", "Meaning"], *([f"``{name}``", meaning] for name, meaning in counters)]


def _find_public(
    app: Sphinx, env: BuildEnvironment, node: pending_xref, contnode: nodes.Element
) -> nodes.Element | None:
    """Resolve a reference to an object that is documented under its public name.

    Annotations name a class by its defining module, or without any module. Such a reference is
    resolved if exactly one documented object ends in that name.
    """
    target = node.get("reftarget", "")
    is_class_member = target[:1].isupper()  # Cluster.join
    ours = "." not in target or is_class_member or target.startswith("trio_gossip")
    if node.get("refdomain") != "py" or not ours:
        return None
    domain = env.domains.python_domain
    last = f".{target if is_class_member else target.rpartition('.')[2]}"
    found = [name for name in domain.objects if name.endswith(last)]
    if len(found) != 1:
        return None
    return domain.resolve_xref(env, node["refdoc"], app.builder, "obj", found[0], node, contnode)


def _mark_async(_app: Sphinx, domain: str, objtype: str, content: nodes.Element) -> None:
    """Start the signature of an async function with ``async`` or ``async with``.

    sphinxcontrib-trio writes ``await`` instead of ``async``. With Sphinx 9, it also misses the
    async context managers among the members of a class.
    """
    if domain != "py" or objtype not in ("function", "method"):
        return
    for signature in content.parent.children:
        if not isinstance(signature, desc_signature):
            continue
        try:
            function = resolve_name(f"{signature['module']}:{signature['fullname']}")
        except (ImportError, AttributeError):  # documented by hand, under another name
            continue
        if prefix := async_prefix(function):
            if isinstance(signature[0], desc_annotation):
                old = signature.pop(0).astext()
                prefix = old.removesuffix("await ").removesuffix("async with ") + prefix
            signature.insert(0, desc_annotation(prefix, prefix))


def _check_numbers(_app: Sphinx, page: str, source: list[str]) -> None:
    """Check the numbers of a page."""
    for phrase in find_missing_phrases(page, source[0]):
        logging.getLogger(__name__).warning("numbers.toml expects %r", phrase, location=page)


def _check_keys(_app: Sphinx, env: BuildEnvironment) -> None:
    """Warn of each key of ``numbers.toml`` that names no page, which fails ``make docs``."""
    for key in find_stale_keys(env.found_docs):
        logging.getLogger(__name__).warning(
            "the key %r of numbers.toml names no page: rename it, or move its phrases", key
        )


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the directives and event handlers."""
    # Napoleon reads the text before the first colon of an attribute's docstring as a type. Our
    # docstrings use colons in ordinary sentences, so turn that off.
    GoogleDocstring._consume_inline_attribute = lambda self: ("", self._consume_to_end())
    app.add_directive("counters-table", CountersTable)
    app.add_directive("limits-table", LimitsTable)
    app.connect(
        "autodoc-process-docstring",
        lambda _app, _what, _name, obj, _options, lines: lines.extend(describe_options(obj)),
    )
    app.connect("source-read", _check_numbers)
    app.connect("env-updated", _check_keys)  # runs even if no page has changed
    app.connect("missing-reference", _find_public)
    app.connect("object-description-transform", _mark_async)
    app.connect("autodoc-before-process-signature", lambda _app, obj, _bound: show_values(obj))
    return {"parallel_read_safe": True, "parallel_write_safe": True}
