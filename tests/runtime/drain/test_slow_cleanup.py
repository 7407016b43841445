"""A cleanup that outlasts the stop has the member's calls woken early, which must lose no data."""

from contextlib import asynccontextmanager

import pytest
import trio

from tests.runtime.world import config_of
from trio_gossip import ClusterStoppedError, open_cluster
from trio_gossip_transports import MemoryNetwork


@asynccontextmanager
async def member_with_slow_cleanup(network, *, store=None):
    """Open a member with a shielded handler that waits for the member's end."""
    began = trio.Event()
    config = config_of("a", drain_timeout=2.0)
    async with open_cluster(config, network.transport("10.0.0.1"), store=store) as member:

        @member.answers("work")
        async def work(_):
            with trio.CancelScope(shield=True), trio.fail_after(60):
                began.set()
                with pytest.raises(ClusterStoppedError):
                    await member.wait_member("nobody")

        yield member
        async with trio.open_nursery() as nursery:
            nursery.start_soon(member.ask, "a", "work")
            await began.wait()
            nursery.cancel_scope.cancel()


async def replicate(member, **options):
    words = set()
    await member.replicate(
        "words",
        snapshot=lambda: b" ".join(sorted(words)),
        merge=lambda data: words.update(data.split()),
        **options,
    )
    return words


@pytest.mark.long
async def test_a_replica_is_handed_over(autojump_clock):
    network = MemoryNetwork()
    async with open_cluster(config_of("b"), network.transport("10.0.0.2")) as heir:
        inherited = await replicate(heir)
        async with member_with_slow_cleanup(network) as member:
            await member.join([heir.local.address])
            words = await replicate(member)
            await trio.sleep(5)
            words.add(b"unpublished")
    assert inherited == {b"unpublished"}


@pytest.mark.long
async def test_the_store_gets_its_last_save(tmp_path):
    store = tmp_path / "gossip.db"
    async with member_with_slow_cleanup(MemoryNetwork(), store=store) as member:
        words = await replicate(member, save=True)
        words.add(b"unpublished")
        member.shared.set("key", b"shared")
        member.expiring("map", ttl=600).set("key", b"expiring")

    transport = MemoryNetwork().transport("10.0.0.1")
    async with open_cluster(config_of("a"), transport, store=store) as member:
        assert await replicate(member, save=True) == {b"unpublished"}
        assert member.shared.get("key") == b"shared"
        assert member.expiring("map", ttl=600).get("key") == b"expiring"


async def test_the_last_copy_of_a_jobs_record_is_reported_once(autojump_clock, caplog):
    async with member_with_slow_cleanup(MemoryNetwork()) as member:
        await member.run_once("migrate", trio.lowlevel.checkpoint)
    assert caplog.text.count("once-only") == 1
