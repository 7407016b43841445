"""One real process of each released version, and one of the working tree, form one cluster."""

from contextlib import closing

import pytest

from tests.compatibility.mixed import MixedCluster
from tests.compatibility.versions import VERSIONS, unpack
from tests.project.files import ROOT

pytestmark = [pytest.mark.sockets, pytest.mark.long]


def test_members_of_all_versions_list_each_other_and_share_their_writes(tmp_path):
    folders = {version: unpack(version, tmp_path / version) for version in VERSIONS}
    folders["today"] = ROOT
    with closing(MixedCluster(folders, size=1)) as cluster:
        cluster.complete()
        for name in cluster.names:
            cluster.do(name, "write", name, "value")
        for name in cluster.names:
            cluster.wait_all_report("StateChange", f"{name} value")
        cluster.all_count_each_other()
