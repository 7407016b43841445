"""Tests of whole clusters over each wrapper: operation, failure detection and authentication."""

from contextlib import suppress

import pytest
import trio

from tests.runtime.world import PATIENCE, soon, until
from tests.tiers import first_in_ci, slow
from tests.transports.encrypted_helpers import K1, K2, K3, rotated, sealing
from tests.transports.recorded_cluster import recorded_cluster
from tests.transports.sockets.helpers import LOOPBACK
from tests.transports.tls_helpers import OTHER_CA, contexts, named, over
from trio_gossip import Config, JoinError, MemberState, open_cluster
from trio_gossip.transport import DialError
from trio_gossip_transports import (
    EncryptedTransport,
    Key,
    Keyring,
    MemoryNetwork,
    TLSTransport,
    open_socket_transport,
)
from trio_gossip_transports._tls.packets import pool


def sealed(inner, name):
    return EncryptedTransport(inner, Keyring([K1]), b"town")


def memberlist(inner, name):
    return EncryptedTransport(inner, Keyring([K1]), b"town", "memberlist")


def tls(inner, name):
    return TLSTransport(inner, *named(name))


def sealed_over_tls(inner, name):
    return sealed(tls(inner, name), name)


def tls_over_sealed(inner, name):
    return tls(sealed(inner, name), name)


def sealed_over_packets_over_tls(inner, name):
    return sealed(over(inner, name), name)


def packets_over_tls_over_sealed(inner, name):
    return over(sealed(inner, name), name)


PACKETS_OVER_TLS = [over, sealed_over_packets_over_tls, packets_over_tls_over_sealed]


async def send_each_kind(made):
    """Send c one message of each kind, the largest last, and wait until all have arrived."""
    a, b = made.clusters["a"], made.clusters["b"]
    payloads = b"one", b"two", b"x" * 200_000
    a.send("c", payloads[0])
    b.broadcast(payloads[1])
    await soon(a.send_reliable, "c", payloads[2])
    await until(lambda: all(made.messages["c", payload] == 1 for payload in payloads))


@pytest.mark.long
@pytest.mark.parametrize(
    "wrap",
    [
        sealed,
        memberlist,
        tls,
        slow(sealed_over_tls),
        slow(tls_over_sealed),
        *first_in_ci(1, PACKETS_OVER_TLS),
    ],
)
async def test_a_cluster_delivers_messages_and_detects_a_crash_and_a_restart(
    wrap, monkeypatch, autojump_clock
):
    monkeypatch.setattr(pool, "LIFE_SECONDS", 10.0)
    # Either outlasts the profile's push/pull interval, and the first also a connection's grace.
    calm_seconds = 60 if wrap in PACKETS_OVER_TLS else 20
    async with recorded_cluster() as made:
        inner = {}

        async def start(name):
            inner[name] = made.network.transport(f"host-{name}")
            await made.start(name, wrap(inner[name], name), config=Config.local(name=name))

        for name in "abc":
            await start(name)
        await made.agreed()
        await send_each_kind(made)
        await trio.sleep(calm_seconds)
        assert made.alarms == []
        if wrap in PACKETS_OVER_TLS:
            assert [each.statistics().sent for each in inner.values()] == [0, 0, 0]
        await made.kill("c")
        for cluster in made.clusters.values():
            await soon(cluster.wait_member, "c", state=MemberState.FAILED)
        await start("c")
        await made.agreed()
        made.alarms.clear()
        await trio.sleep(calm_seconds)
        assert made.alarms == []
        for cluster in made.clusters.values():
            for name in set("abc") - {cluster.local.name}:
                await soon(cluster.ping, name)


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("wrap", [tls, over])
async def test_a_cluster_on_sockets_delivers_messages_and_detects_a_crash(wrap):
    async with recorded_cluster() as made:
        inner = [await open_socket_transport(LOOPBACK, 0) for _ in range(3)]
        for name, each in zip("abc", inner, strict=True):
            # On a busy machine, this process can stand still for the profile's whole timeout.
            config = Config.local(name=name, stream_timeout=PATIENCE)
            await made.start(name, wrap(each, name), config=config)
        await made.agreed()
        await send_each_kind(made)
        await made.kill("c")
        for cluster in made.clusters.values():
            await soon(cluster.wait_member, "c", state=MemberState.FAILED)
        if wrap is over:
            sent = [each.statistics().packets_sent for each in inner]
            assert sent == [each.statistics().packets_received for each in inner] == [0, 0, 0]


# -- unauthenticated peers -------------------------------------------------------------


async def reaches(left, right):
    """Return whether data gets through within 20 seconds."""
    received = []

    async def serve():
        stream, _ = await right.accept_stream()
        with suppress(trio.BrokenResourceError):
            received.append(await stream.receive_some(9))

    with trio.move_on_after(20):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            with suppress(DialError, trio.BrokenResourceError):
                await (await left.open_stream(right.local_address)).send_all(b"here I am")
    return b"here I am" in received


@pytest.mark.parametrize("wrap", [sealed_over_tls, tls_over_sealed])
async def test_tls_with_encryption_requires_both_a_valid_certificate_and_the_key(
    wrap, autojump_clock
):
    network = MemoryNetwork()
    other_ca = contexts("x", ca=OTHER_CA)
    strangers = [
        EncryptedTransport(tls(network.transport("host-1"), "x"), Keyring([K2]), b"town"),
        TLSTransport(sealed(network.transport("host-2"), "x"), *other_ca),
        tls(network.transport("host-3"), "x"),
        sealed(network.transport("host-4"), "x"),
    ]
    async with wrap(network.transport("right"), "b") as right:
        async with wrap(network.transport("friend"), "a") as friend:
            assert await reaches(friend, right)
        for stranger in strangers:
            async with stranger:
                assert not await reaches(stranger, right)
        assert right.receive_packets_nowait() == []


@pytest.mark.long
async def test_a_peer_with_a_certificate_from_another_ca_cannot_join(autojump_clock):
    network = MemoryNetwork()
    async with (
        tls(network.transport("host-1"), "a") as good,
        TLSTransport(network.transport("host-2"), *contexts("b", ca=OTHER_CA)) as bad,
        open_cluster(Config.local(name="a"), good) as a,
        open_cluster(Config.local(name="b"), bad) as b,
    ):
        with pytest.raises(JoinError) as caught:
            await b.join([str(a.local.address)])
        assert "handshake" in str(caught.value.exceptions)
        assert len(a.members()) == 1
        assert set(good.statistics().accept_faults) == {"untrusted"}


@pytest.mark.parametrize("wrap", [tls, sealed_over_tls, tls_over_sealed])
async def test_joins_fail_both_ways_if_the_certificate_does_not_name_the_member(
    wrap, autojump_clock
):
    network = MemoryNetwork()
    candidates = []

    def admit(candidate):
        candidates.append((candidate.name, candidate.authenticated_names))
        return True

    async with (
        wrap(network.transport("host-1"), "a") as good,
        wrap(network.transport("host-2"), "z") as bad,
        wrap(network.transport("host-3"), "c") as other,
        open_cluster(Config.local(name="a", admit=admit), good) as a,
        open_cluster(Config.local(name="b"), bad) as b,  # its certificate is for z
        open_cluster(Config.local(name="c"), other) as c,
    ):
        for one, seed in ((b, a), (a, b)):
            with pytest.raises(JoinError) as caught:
                await one.join([str(seed.local.address)])
            assert "your certificate does not name b" in str(caught.value.exceptions)
        assert candidates == []
        await a.join([str(c.local.address)])
        authenticated = [each for each in candidates if each[1]]  # packets have no certificates
        assert authenticated[0] == ("c", ("c",))


# -- adding and removing keys ----------------------------------------------------------


@pytest.mark.long
async def test_a_rolling_upgrade_to_encryption_causes_no_suspicion(autojump_clock):
    async with recorded_cluster() as made:
        for name in "abc":
            await made.start(name, made.network.transport(name))
        await made.agreed()
        transports = {}
        for name in "abc":
            await made.leave(name)
            mixed = sealing(made.network, name, accept_plain=True, send_plain=True)
            transports[name] = mixed
            await made.start(name, mixed)
            await made.agreed()
            await trio.sleep(20)
        for step in ("send_plain", "accept_plain"):
            for name in "abc":
                setattr(transports[name], step, False)
                await trio.sleep(20)
        assert made.alarms == []
        for name, cluster in made.clusters.items():
            await cluster.send_reliable("abc"["bca".index(name)], b"sealed")
        with pytest.raises(JoinError):
            await made.start("spy", made.network.transport("spy"))


async def start_three_members(made):
    rings = {name: Keyring([K1]) for name in "abc"}
    for name, ring in rings.items():
        await made.start(name, sealing(made.network, name, ring=ring))
    await made.agreed()
    return rings


@pytest.mark.long
async def test_keys_are_rotated_in_a_running_cluster_without_a_suspicion(autojump_clock):
    async with recorded_cluster() as made:
        rings = await start_three_members(made)
        sent = []
        for old, new in ((K1, K2), (K2, K3)):
            for change, key in (("install", new), ("use", new), ("remove", old)):
                for ring in rings.values():
                    getattr(ring, change)(key)
                    for _ in range(5):
                        sent.append(b"%d" % len(sent))
                        await soon(made.clusters["a"].send_reliable, "b", sent[-1])
                        await trio.sleep(0.5)
        await trio.sleep(30)
        assert made.messages == {("b", payload): 1 for payload in sent}
        assert made.alarms == []
        assert {ring.list() for ring in rings.values()} == {(Key(K3),)}


@pytest.mark.long
@pytest.mark.parametrize("is_cut_off", [False, True], ids=["left", "cut off"])
async def test_a_member_that_missed_a_key_rotation_rejoins(is_cut_off, autojump_clock):
    async with recorded_cluster() as made:
        rings = await start_three_members(made)
        if is_cut_off:
            made.network.partition(["a", "b"], ["c"])
            await trio.sleep(120)
        else:
            await made.leave("c")
        assert "c" not in [member.name for member in made.clusters["a"].members()]
        for name in "ab":
            rotated(rings[name])
        if is_cut_off:
            made.network.heal()
        else:
            await made.start("c", sealing(made.network, "c", ring=rings["c"]))
        with trio.fail_after(600):
            for cluster in made.clusters.values():
                for name in "abc":
                    await cluster.wait_member(name)
        assert rings["c"].list() == (Key(K2),)
        if is_cut_off:
            made.alarms.clear()
        await trio.sleep(60)
        assert made.alarms == []
