"""Sphinx roles and directives that fill the manual with values from the code.

* ``:bound:`trio_gossip.module.CONSTANT``` and ``:bound:`Config.field``` render a name and its
  current value. With a leading ``~``, they render only the value. The build fails if the name does
  not exist.
* ``:counter:`name``` renders a counter's name. The build fails if there is no such counter.
* ``.. limits-table:: trio_gossip.engine Config.members_max`` lists the limits of modules, or single
  limits, with their docstrings. It omits a module's caches and its internal timers.
* ``.. counters-table:: state`` lists one section of ``counters.toml``.
* ``.. precedence-table::``, ``.. suspicion-table::``, ``.. graded-table::``, ``.. scale-table::``,
  ``.. preset-table::``, ``.. checker-table::`` and ``.. step-table::``
  are computed by the code that they describe.
"""

from __future__ import annotations

from abc import abstractmethod
from inspect import getdoc
from pkgutil import resolve_name
from typing import Any

import attrs
from bounds import bound, counted, documented, is_counter, limits, listed, meanings, spell
from defaults import show_values
from docutils import nodes
from docutils.statemachine import StringList
from precedence import table
from signatures import async_prefix, describe_options
from sources import find_missing_phrases, find_stale_keys, link_downloads
from sphinx.addnodes import desc_annotation, desc_signature, pending_xref
from sphinx.application import Sphinx
from sphinx.environment import BuildEnvironment
from sphinx.ext.napoleon import GoogleDocstring
from sphinx.util import logging
from sphinx.util.docutils import SphinxDirective, SphinxRole
from timing import graded_rows, scale_rows, suspicion_rows

from trio_gossip import Config
from trio_gossip.testing.checkers.catalogue import ALL
from trio_gossip.testing.scenarios.kinds import KINDS


class Bound(SphinxRole):
    """Role for the current value of a constant or setting."""

    def run(self) -> tuple[list[nodes.Node], list[nodes.system_message]]:
        try:
            name, value = bound(self.text.removeprefix("~"))
        except LookupError as error:
            return [], [self.inliner.reporter.error(str(error), line=self.lineno)]
        if self.text.startswith("~"):
            return [nodes.Text(value.removesuffix(".0"))], []
        return [nodes.literal(name, name), nodes.Text(f" = {value}")], []


class Counter(SphinxRole):
    """Role for the name of a counter."""

    def run(self) -> tuple[list[nodes.Node], list[nodes.system_message]]:
        if not is_counter(self.text):
            message = f"there is no counter {self.text}"
            return [], [self.inliner.reporter.error(message, line=self.lineno)]
        return [nodes.literal(self.text, self.text)], []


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


class PrecedenceTable(_Table):
    """Table of the effect of each kind of claim on each member state."""

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        return list(table())


class SuspicionTable(_Table):
    """Table of Lifeguard's suspicion timeouts by cluster size."""

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        return [["N", "no confirmation", "one", "two"], *suspicion_rows()]


class GradedTable(_Table):
    """Table of suspicion timeouts by kind of evidence."""

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        return [["class", "no confirmation", "one", "two", "N = 2"], *graded_rows()]


class ScaleTable(_Table):
    """Table of the values that grow with the cluster size."""

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        return [["N", "transmissions of each update", "seconds between push/pulls"], *scale_rows()]


class PresetTable(_Table):
    """Table of the settings in which the profiles differ."""

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        made = (Config.lan, Config.fast, Config.safe, Config.wan, Config.local)
        presets = [preset(name="x") for preset in made]
        rows = [["Setting", "lan", "fast", "safe", "wan", "local"]]
        for field in attrs.fields(Config):
            values = [spell(getattr(preset, field.name)) for preset in presets]
            if len(set(values)) > 1:
                rows.append([f"``{field.name}``", *values])
        return rows


class CheckerTable(_Table):
    """Table of the simulator's checkers, with the summaries from their docstrings."""

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        rules = [
            (each.name, " ".join((getdoc(each) or "").split("\n\n")[0].split())) for each in ALL
        ]
        return [["Checker", "Invariant"], *([f"``{name}``", rule] for name, rule in rules)]


class StepTable(_Table):
    """Table of the kinds of step that a scenario can contain."""

    def rows(self) -> list[list[str]]:
        """Return the rows, starting with the header."""
        kinds = KINDS.values()
        rows = [[f"``{kind.name}``", kind.about, kind.excused.value] for kind in kinds]
        return [["kind", "what happens", "excused"], *rows]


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


def _read_page(_app: Sphinx, page: str, source: list[str]) -> None:
    """Check the numbers of a page, and turn its links to files into downloads."""
    for phrase in find_missing_phrases(page, source[0]):
        logging.getLogger(__name__).warning("numbers.toml expects %r", phrase, location=page)
    source[0] = link_downloads(source[0])


def _check_keys(_app: Sphinx, env: BuildEnvironment) -> None:
    """Warn of each key of ``numbers.toml`` that names no page, which fails ``make docs``."""
    for key in find_stale_keys(env.found_docs):
        logging.getLogger(__name__).warning(
            "the key %r of numbers.toml names no page: rename it, or move its phrases", key
        )


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the roles, directives and event handlers."""
    # Napoleon reads the text before the first colon of an attribute's docstring as a type. Our
    # docstrings use colons in ordinary sentences, so turn that off.
    GoogleDocstring._consume_inline_attribute = lambda self: ("", self._consume_to_end())
    app.add_role("bound", Bound())
    app.add_role("counter", Counter())
    app.add_directive("checker-table", CheckerTable)
    app.add_directive("counters-table", CountersTable)
    app.add_directive("limits-table", LimitsTable)
    app.add_directive("precedence-table", PrecedenceTable)
    app.add_directive("graded-table", GradedTable)
    app.add_directive("preset-table", PresetTable)
    app.add_directive("scale-table", ScaleTable)
    app.add_directive("step-table", StepTable)
    app.add_directive("suspicion-table", SuspicionTable)
    app.connect(
        "autodoc-process-docstring",
        lambda _app, _what, _name, obj, _options, lines: lines.extend(describe_options(obj)),
    )
    app.connect("source-read", _read_page)
    app.connect("env-updated", _check_keys)  # runs even if no page has changed
    app.connect("missing-reference", _find_public)
    app.connect("object-description-transform", _mark_async)
    app.connect("autodoc-before-process-signature", lambda _app, obj, _bound: show_values(obj))
    return {"parallel_read_safe": True, "parallel_write_safe": True}
