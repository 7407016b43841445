"""A real member of the previous release reads the typed values that today's code writes."""

import os
import sys
from pathlib import Path

import pytest
import trio

from tests.api.typed.random_values import cases_by_key
from tests.compatibility.mixed import PATIENCE
from tests.compatibility.versions import importing_from, unpack
from trio_gossip import SharedValue, open_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

READER = Path(__file__).with_name("reading_member.py")


def write_all(cluster):
    """Write each case that is not refused, and return their number."""
    count = 0
    for key, case in cases_by_key().items():
        try:
            cluster.shared.set(SharedValue(key, case.writer), case.value)
        except TypeError:
            assert case.may_be_refused
        else:
            count += 1
    return count


def test_a_member_of_the_previous_release_reads_random_values_with_other_defaults(tmp_path):
    variables = os.environ | importing_from(unpack(tmp_path))

    async def main():
        async with open_member("new", "127.0.0.1:0") as cluster:
            count = write_all(cluster)
            command = [sys.executable, READER, str(cluster.local.address)]
            with trio.fail_after(PATIENCE):
                reader = await trio.run_process(command, capture_stdout=True, env=variables)
        assert count > 100
        assert reader.stdout.decode().splitlines() == [f"read {count}"]

    trio.run(main)
