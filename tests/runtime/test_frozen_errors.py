"""A program's exception that forbids assignments is not replaced by the error of one."""

import traceback
from dataclasses import FrozenInstanceError, dataclass

import pytest

from tests.runtime.replicas.deployment import on_both_loops
from tests.runtime.replicas.workers import play_on_hosts
from trio_gossip._runtime.exceptions import raise_unwrapped
from trio_gossip._util.notes import add_note


@dataclass(frozen=True)
class VersionError(Exception):
    version: int


def reject(_snapshot):
    raise VersionError(2)


@pytest.mark.long
@on_both_loops
def test_replicate_raises_the_frozen_error_for_a_saved_snapshot(kit):
    async def scene(hosts):
        await hosts.leave_behind(b"new")
        worker = await hosts.start("a1", rejects=b"new")  # so it has no replica yet
        with pytest.raises(VersionError, match="has saved this snapshot"):
            await worker.cluster.replicate("words", snapshot=bytes, merge=reject, save=True)
        assert hosts.snapshots() == [b"snapshot new"]

    play_on_hosts(scene, kit)


@pytest.mark.long
@on_both_loops
def test_replicate_raises_the_frozen_error_for_the_snapshot_of_a_peer(kit):
    async def scene(hosts):
        holder = await hosts.start("a1")
        holder.write(b"new")
        worker = await hosts.start("b1", rejects=b"new")  # so it has no replica yet
        with pytest.raises(VersionError):
            await worker.cluster.replicate("words", snapshot=bytes, merge=reject)

    play_on_hosts(scene, kit)


async def test_the_kit_names_the_process_that_has_raised_a_frozen_error(gossip_network):
    async def main(_name):
        raise VersionError(2)

    # contextlib assigns the traceback of an error that passes it, and so can chain its own.
    with pytest.raises((VersionError, FrozenInstanceError)) as caught:
        async with gossip_network.programs(main, "a"):
            pass
    assert "raised in the simulated process 'a'" in "".join(
        traceback.format_exception(caught.value)
    )


def test_a_frozen_error_is_unwrapped_from_its_group():
    with pytest.raises(VersionError):
        raise_unwrapped(ExceptionGroup("", [VersionError(2)]))


def test_a_note_keeps_the_earlier_ones():
    error = VersionError(2)
    add_note(error, "first")
    add_note(error, "second")
    assert error.__notes__ == ["first", "second"]
