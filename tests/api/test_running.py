"""The arguments of ``open_cluster`` and ``serve_cluster``, and each way in which a block ends."""

from contextlib import suppress

import pytest
import trio

from tests.runtime.world import config_of
from trio_gossip import Address, open_cluster, serve_cluster
from trio_gossip_transports import MemoryNetwork

CRASH = "the member crashed while its block was being cancelled"


@pytest.fixture
async def transport():
    async with MemoryNetwork(seed=0).transport("10.0.0.1") as transport:
        yield transport


async def test_arguments_of_the_wrong_type_are_named(transport):
    with pytest.raises(TypeError, match="config must be a Config, not str"):
        await serve_cluster("a", transport)
    with pytest.raises(TypeError, match="transport must be a Transport, not str"):
        await serve_cluster(config_of("a"), "10.0.0.1")


@pytest.mark.parametrize(("host", "is_a_name"), [("10.0.0.1", False), ("a.example", True)])
async def test_an_advertised_name_is_resolved_and_only_a_name_is_kept_for_later_lookups(
    transport, monkeypatch, host, is_a_name
):
    async def resolve(_self, address):
        return [Address("10.0.0.1", address.port)]

    monkeypatch.setattr(type(transport), "resolve", resolve)
    advertised = Address(host, 7000)
    async with open_cluster(config_of("a", advertise=advertised), transport) as a:
        assert a.local.address == Address("10.0.0.1", 7000)
        assert a._joiner._advertise == (advertised if is_a_name else None)


@pytest.mark.parametrize(
    "error",
    [
        None,
        ValueError(),
        ExceptionGroup("both", [ValueError(), OSError()]),
        SystemExit(),
        KeyboardInterrupt(),
    ],
    ids=repr,
)
async def test_every_end_of_the_block_drains_and_only_a_normal_one_leaves(transport, error):
    began = trio.Event()
    finished = []

    async def report():
        began.set()
        await trio.sleep(0.1)
        finished.append(True)

    with suppress(*([] if error is None else [type(error)])):
        async with open_cluster(config_of("a"), transport) as a:
            a.add_every("report", 0.2, report)
            await began.wait()
            if error is not None:
                raise error
    assert finished == [True]
    assert a.local.state == ("left" if error is None else "alive")


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_crash_is_logged_only_if_a_cancellation_could_hide_it(
    transport, monkeypatch, caplog, is_cancelled
):
    async def crash(*_, **_options):
        if is_cancelled:
            scope.cancel()
        raise OSError("the network is down")

    monkeypatch.setattr("trio_gossip._api.running.run_cluster", crash)
    with pytest.raises(OSError, match="network is down"), trio.CancelScope() as scope:
        await serve_cluster(config_of("a"), transport)
    assert (CRASH in caplog.messages) is is_cancelled
