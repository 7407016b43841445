"""Warnings about an exposed, unencrypted member, and about peers that encrypt their traffic."""

from contextlib import asynccontextmanager

import pytest
import trio

from tests.runtime.world import config_of, soon
from tests.runtime.wrapping import WrappedTransport
from trio_gossip import Address, JoinError, open_cluster
from trio_gossip._runtime.driver import REMARK_SECONDS
from trio_gossip_transports import EncryptedTransport, Key, Keyring, MemoryNetwork

RING = Keyring([Key.generate()])


class ListeningOn(WrappedTransport):
    """An unencrypted transport that reports ``host`` as its listening address."""

    def __init__(self, host):
        super().__init__(MemoryNetwork().transport("a"))
        self._host = host

    @property
    def local_address(self):
        return Address(self._host, 7946)

    @property
    def advertise_address(self):
        return Address("192.0.2.1", 7946)


async def warnings_of(transport, caplog):
    caplog.clear()
    async with transport, open_cluster(config_of("a"), transport):
        await trio.sleep(30)
    return [each.getMessage() for each in caplog.records if "encryption" in each.getMessage()]


@pytest.mark.long
@pytest.mark.parametrize(
    "host", ["192.0.2.1", "10.0.0.1", "0.0.0.0", "::", "2001:db8::1", "fe80::1%eth0"]
)
async def test_an_exposed_address_without_encryption_logs_one_warning(host, caplog):
    [text] = await warnings_of(ListeningOn(host), caplog)
    assert f"listening on {Address(host, 7946)} without encryption" in text
    assert "keyring" in text
    assert "TRIO_GOSSIP_KEY " in text
    assert "env=True" in text


@pytest.mark.parametrize("host", ["127.0.0.1", "127.3.4.5", "::1", "::ffff:127.0.0.1", "a-name"])
async def test_a_loopback_address_or_host_name_logs_no_warning(host, caplog):
    assert await warnings_of(ListeningOn(host), caplog) == []


@pytest.mark.long
async def test_fully_encrypted_and_in_memory_transports_log_no_warning(caplog):
    sealed = EncryptedTransport(ListeningOn("192.0.2.1"), RING)
    assert await warnings_of(sealed, caplog) == []
    assert await warnings_of(MemoryNetwork().transport("192.0.2.1"), caplog) == []
    half = EncryptedTransport(ListeningOn("192.0.2.1"), RING, accept_plain=True)
    assert len(await warnings_of(half, caplog)) == 1


@asynccontextmanager
async def plain_and_encrypted(sealing="native", label=b""):
    network = MemoryNetwork(seed=3)
    sealed = EncryptedTransport(network.transport("b"), RING, label, sealing)
    async with (
        network.transport("a") as plain,
        sealed,
        open_cluster(config_of("a"), plain) as a,
        open_cluster(config_of("b"), sealed) as b,
    ):
        yield a, b


@pytest.mark.long
@pytest.mark.parametrize("sealing", ["native", "memberlist"])
@pytest.mark.parametrize("label", [b"", b"town"])
async def test_an_unencrypted_member_logs_encrypted_joins_with_throttling(sealing, label, caplog):
    async with plain_and_encrypted(sealing, label) as (a, b):
        for _ in range(3):
            with pytest.raises(JoinError):
                await soon(b.join, ["a:7946"])
        counters = a.statistics().engine.counters
        assert counters["frame_sealed"] == 3
        texts = [each.getMessage() for each in caplog.records if "no keys" in each.getMessage()]
        assert len(texts) == 1
        assert texts[0].startswith("a:") is False
        assert "b:" in texts[0]
        await trio.sleep(REMARK_SECONDS)
        with pytest.raises(JoinError):
            await soon(b.join, ["a:7946"])
        texts = [each.getMessage() for each in caplog.records if "no keys" in each.getMessage()]
        assert len(texts) == 2


@pytest.mark.long
async def test_joining_an_encrypted_seed_without_keys_reports_the_mismatch(caplog):
    async with plain_and_encrypted() as (a, b):
        with pytest.raises(JoinError) as caught:
            await soon(a.join, ["b:7946"])
        assert "uses encryption or a label, but this member does not" in str(caught.value)
        assert a.statistics().engine.counters["frame_sealed"] == 1
        assert b.statistics().transport.streams
        assert "b:7946 encrypts its traffic" in caplog.text


async def test_encrypted_packets_are_counted_and_their_sender_is_logged_once(caplog):
    network = MemoryNetwork()
    async with (
        network.transport("a") as plain,
        EncryptedTransport(network.transport("b"), RING) as sealed,
        open_cluster(config_of("a"), plain) as a,
    ):
        for _ in range(5):
            sealed.send_packet(b"hello", Address("a", 7946))
            await trio.sleep(2)
        assert a.statistics().engine.counters["packet_sealed"] >= 1
        logged = [each for each in caplog.records if "b:7946 encrypts" in each.getMessage()]
        assert len(logged) == 1


async def test_a_join_with_the_wrong_key_reports_the_key_mismatch():
    network = MemoryNetwork()
    async with (
        EncryptedTransport(network.transport("a"), RING) as one,
        EncryptedTransport(network.transport("b"), Keyring([Key.generate()])) as other,
        open_cluster(config_of("a"), one) as a,
        open_cluster(config_of("b"), other),
    ):
        with pytest.raises(JoinError) as caught:
            await soon(a.join, ["b:7946"])
        [result] = caught.value.results
        assert "handshake failed (b:7946 does not know our key)" in str(result.error)
