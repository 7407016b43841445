"""A graceful stop in the test kit, during a run that outlasts half of the drain."""

import re

import pytest
import trio

from trio_gossip import open_member

DRAIN_SECONDS = 10
RUN_SECONDS = 6


def program(has_begun):
    async def main(_name):
        async with open_member(store="s.db", drain_timeout=DRAIN_SECONDS, leave_linger=0) as member:

            async def report():
                if not has_begun.is_set():
                    has_begun.set()
                    await trio.sleep(RUN_SECONDS)
                    member.shared.set_json("report", "written")

            member.add_every("report", 60, report)
            await trio.sleep_forever()

    return main


@pytest.mark.long
async def test_the_last_write_of_a_long_run_survives_a_graceful_stop(gossip_network, caplog):
    has_begun = trio.Event()
    async with gossip_network.programs(program(has_begun), "a"):
        await has_begun.wait()
        await gossip_network.terminate("a")
        successor = await gossip_network.restart("a")
        await gossip_network.run_for(35)
        assert successor.shared.get_json("report") == "written"
    assert "still draining" in caplog.text
    assert "interrupted" not in caplog.text
    assert "cut off" not in caplog.text


@pytest.mark.long
async def test_a_store_that_is_locked_after_the_first_flush_does_not_hold_up_the_stop(
    gossip_network, caplog
):
    has_begun = trio.Event()

    async def lock_late():
        await trio.sleep(RUN_SECONDS - 0.5)
        gossip_network.lock_store("a")

    async with gossip_network.programs(program(has_begun), "a"), trio.open_nursery() as nursery:
        await has_begun.wait()
        nursery.start_soon(lock_late)
        await gossip_network.terminate("a", grace=DRAIN_SECONDS + 1)
    assert re.search(r"cut off unfinished work \(.*unsaved changes", caplog.text)
