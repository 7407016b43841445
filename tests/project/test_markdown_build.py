"""Sphinx links the labels and API names of plain Markdown pages, and rejects wrong ones."""

import subprocess
import sys
import tomllib

import pytest

from tests.project.files import ROOT
from tests.project.pages import DOCS

CONF = f"""
import sys
sys.path[:0] = {[str(ROOT), str(DOCS / "_ext")]!r}
import markdown_pages
markdown_pages.OTHER_NAMES = {{"index": ["Foreign"], "api": ["Clutser"]}}
extensions = ["markdown_pages"]
"""
API = """
API
===

See :ref:`a-label`.

.. _classes:

.. class:: trio_gossip.Cluster
.. method:: trio_gossip.Cluster.publish
.. attribute:: trio_gossip.Cluster.local
.. method:: trio_gossip.Replica.publish
.. method:: trio_gossip.Replica.close
.. method:: trio_gossip.Messages.close
"""
INDEX = '<a id="a-label"></a>\n\n# Title\n\n<!-- sidebar: Reference\napi\n-->\n\n'


def build(folder, text):
    pytest.importorskip("myst_parser")
    (folder / "conf.py").write_text(CONF)
    (folder / "api.rst").write_text(API)
    (folder / "index.md").write_text(INDEX + text)
    command = [sys.executable, "-m", "sphinx", "-Wnq", folder, folder / "html"]
    return subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)


@pytest.mark.long
def test_labels_and_unambiguous_names_become_links(tmp_path):
    spans = "`Cluster`, `publish()`, `close()`, `ValueError`, `Foreign`, `GossipSplit`"
    links = "[these](api.rst#classes), [`local`](api.rst#trio_gossip.Cluster.local)"
    done = build(tmp_path, f"{spans}, {links}")
    assert done.returncode == 0, done.stderr

    body = (tmp_path / "html/index.html").read_text().partition('class="sphinxsidebar"')[0]
    for name in ("Cluster", "Cluster.publish", "Cluster.local"):
        assert f'href="api.html#trio_gossip.{name}"' in body
    assert 'href="api.html#classes"' in body
    assert '.close"' not in body
    assert 'href="index.html#a-label"' in (tmp_path / "html/api.html").read_text()


@pytest.mark.long
def test_a_wrong_name_or_anchor_fails_the_build(tmp_path):
    spans = "`Clutser`, `pubish()`, `Cluster.close()`"
    links = "[`gone`](api.rst#trio_gossip.Cluster.gone), [elsewhere](api.rst#a-label)"
    done = build(tmp_path, f"{spans}, {links}")
    assert done.returncode != 0
    for wrong in ("Clutser", "pubish()", "Cluster.close()", "Cluster.gone", "a-label"):
        assert wrong in done.stderr


def test_each_name_that_is_exempt_from_the_check_is_still_on_its_page():
    for page, names in tomllib.loads((DOCS / "other_names.toml").read_text()).items():
        path = ROOT / "CHANGELOG.md" if page == "reference/changelog" else DOCS / f"{page}.md"
        text = path.read_text()
        assert [name for name in names if f"`{name}`" not in text] == [], page
