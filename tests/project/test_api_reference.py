"""The built API reference marks async functions and keyword-only arguments."""

import html
import re
import subprocess
import sys

import pytest

from tests.project.files import ROOT

DOCS = ROOT / "docs"
PAGES = ("reference/api/member.rst", "reference/api/membership.rst", "reference/api/calls.rst")


@pytest.mark.long
def test_the_built_reference_shows_how_to_call_a_function(tmp_path):
    pytest.importorskip("sphinx")
    others = "\n.. autoclass:: trio_gossip.BlockingCluster()\n   :members: ask_all\n"
    others += "\n.. autoclass:: trio_gossip.Transport\n   :members:\n"
    page = "\n".join((DOCS / name).read_text() for name in PAGES)
    (tmp_path / "index.rst").write_text(page + "\n.. currentmodule:: trio_gossip\n" + others)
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
    assert ", *, again" in shown["Cluster.ask_any"]
