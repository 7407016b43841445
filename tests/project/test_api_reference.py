"""Both API pages mark async functions and keyword-only arguments."""

import html
import re
import subprocess
import sys

import pytest

from tests.project.files import ROOT

DOCS = ROOT / "docs"


@pytest.mark.parametrize(
    "signature",
    [
        "async with open_cluster(config, transport)",
        "async with Cluster.ask_all(tag, name, payload)",
        "async Cluster.ask_any(tag, name, payload, *, again, wait)",
        "async Cluster.run_while_owner(key, function, *args, tag, majority_of, sticky)",
        "async ClusterKeys.remove(key, *, leaked)",
        "Cluster.members(*, all, tag)",
        "Cluster.publish(topic, payload)",
    ],
)
def test_the_summary_shows_how_to_call_a_function(signature):
    assert f"``{signature}``" in (DOCS / "api.rst").read_text().splitlines()


def test_the_summary_shows_async_with_for_open_member_but_not_start_member():
    page = (DOCS / "api.rst").read_text()
    assert "``async with open_member(name, bind, *, join," in page
    assert "``start_member(name, bind, *, join," in page


@pytest.mark.long
def test_the_built_reference_shows_how_to_call_a_function(tmp_path):
    pytest.importorskip("sphinx")
    blocking = "\n.. autoclass:: trio_gossip.BlockingCluster()\n   :members: ask_all\n"
    page = (DOCS / "cluster.rst").read_text()
    (tmp_path / "index.rst").write_text(page + "\n.. currentmodule:: trio_gossip\n" + blocking)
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
