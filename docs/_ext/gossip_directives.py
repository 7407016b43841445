"""Sphinx extension that completes the API's signatures and links, and checks the pages' numbers."""

from __future__ import annotations

from pkgutil import resolve_name
from typing import Any

from defaults import show_values
from docutils import nodes
from signatures import async_prefix, describe_options
from sources import find_missing_phrases, find_stale_keys
from sphinx.addnodes import desc_annotation, desc_signature, pending_xref
from sphinx.application import Sphinx
from sphinx.environment import BuildEnvironment
from sphinx.ext.napoleon import GoogleDocstring
from sphinx.util import logging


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
    """Register the event handlers."""
    # Napoleon reads the text before the first colon of an attribute's docstring as a type. Our
    # docstrings use colons in ordinary sentences, so turn that off.
    GoogleDocstring._consume_inline_attribute = lambda self: ("", self._consume_to_end())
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
