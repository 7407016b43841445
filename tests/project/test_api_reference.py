"""The API reference is complete, and marks async functions and keyword-only arguments."""

import html
import re
import subprocess
import sys

import pytest

from tests.project.files import project_files
from tests.project.pages import DOCS, load
from trio_gossip import Cluster

PAGE = """
.. currentmodule:: trio_gossip

.. autofunction:: trio_gossip.open_member

.. autofunction:: serve_cluster

.. class:: Cluster
   :no-index:

   .. automethod:: ask_all
   .. automethod:: ask_any
   .. automethod:: members

.. autoclass:: trio_gossip.BlockingCluster()
   :members: ask_all

.. autoclass:: trio_gossip.Transport
   :members: receive_packets
"""
"""One entry of each kind, with the directives that the reference uses."""


def test_the_api_overview_page_matches_the_code():
    generator = load("_ext", "overview")
    assert generator.PAGE.read_text() == generator.overview(), "run python docs/_ext/overview.py"


def test_each_method_and_property_of_cluster_is_on_the_page_of_a_topic():
    text = "".join(path.read_text() for path in project_files(DOCS / "reference/api", ".rst"))
    described = set(re.findall(r"\.\. auto(?:method|property|attribute):: (\w+)", text))
    (beside_the_class,) = re.findall(r"autoclass:: \S*\bCluster\b.*\n +:members: (.+)", text)
    described.update(beside_the_class.split(", "))
    public = {name for name in dir(Cluster) if not name.startswith("_")}
    missing = public - described
    assert not missing, f"add {missing} to the page of its topic in docs/reference/api"


@pytest.mark.long
def test_the_built_reference_shows_how_to_call_a_function(tmp_path):
    pytest.importorskip("sphinx")
    (tmp_path / "index.rst").write_text(PAGE)
    command = [sys.executable, "-m", "sphinx", "-q", "-c", DOCS, tmp_path, tmp_path / "html"]
    subprocess.run(command, check=True, capture_output=True, timeout=600)

    built = (tmp_path / "html" / "index.html").read_text()
    found = re.findall(
        r'<dt class="sig [^>]*id="trio_gossip\.([^"]+)">(.+?)</dt>', built, re.DOTALL
    )
    shown = {name: html.unescape(re.sub(r"<.+?>", "", text)).strip() for name, text in found}
    for name, start in {
        "open_member": "async with trio_gossip.open_member(",
        "serve_cluster": "async trio_gossip.serve_cluster(",
        "Cluster.ask_all": "async with ask_all(",
        "Cluster.ask_any": "async ask_any(",
        "Cluster.members": "members(*, all",
        "Transport.receive_packets": "abstractmethod async receive_packets(",
        "BlockingCluster.ask_all": "ask_all(",
    }.items():
        assert shown[name].startswith(start), shown[name]
    assert ", *, prefer" in " ".join(shown["Cluster.ask_any"].split())
