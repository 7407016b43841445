"""Tests that, on both sides, the error for each kind of bad peer names the peer and the problem."""

import logging
import random
import ssl
from contextlib import suppress

import pytest
import trio
import trio.testing

from tests.transports.tls_helpers import (
    CA,
    OTHER_CA,
    Pair,
    contexts,
    expired,
    latin,
    named,
    not_yet_valid,
    resign_certificate,
)
from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import DialError
from trio_gossip_transports import MemoryNetwork, TLSTransport

pytestmark = pytest.mark.usefixtures("autojump_clock")


def no_certificate(name):
    return contexts(shows=False)


def of_another_ca(name):
    return contexts(name, ca=OTHER_CA)


def nameless(name):
    return contexts("10.0.0.9")  # an IP address is not a member name


def named_in_latin(name):
    """Return contexts with a name that OpenSSL accepts but Python cannot decode.

    Dialling such a member must not stop the cluster.
    """
    return contexts(leaf=latin())


# -- certificates -----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("wrong", "text", "dialler", "acceptor"),
    [
        (of_another_ca, ": its CA has not signed it", "refused_untrusted", "untrusted"),
        (expired, ": it has expired", "refused_expired", "expired"),
        (not_yet_valid, "", "refused", "not_yet_valid"),
        (nameless, ": it contains no name", "refused_no_name", "no_name"),
        (named_in_latin, ": it contains no name", "refused_no_name", "no_name"),
    ],
)
async def test_a_client_with_a_bad_certificate_gets_the_rejection_reason(
    wrong, text, dialler, acceptor
):
    async with Pair(wrong("a"), named("b")) as pair:
        await check(pair, f"rejected our certificate{text}", dialler, {acceptor: 1})


@pytest.mark.parametrize(
    ("wrong", "text", "dialler", "acceptor"),
    [
        (of_another_ca, "that our CA has not signed", "untrusted", {"refused_untrusted": 1}),
        (expired, "that has expired", "expired", {"refused_expired": 1}),
        (not_yet_valid, "that is not valid yet", "not_yet_valid", {"refused": 1}),
        (nameless, "that contains no name", "no_name", {}),
        (named_in_latin, "that contains no name", "no_name", {}),
    ],
)
async def test_an_acceptor_with_a_bad_certificate_is_rejected(wrong, text, dialler, acceptor):
    async with Pair(named("a"), wrong("b")) as pair:
        await check(pair, f"presented a certificate {text}", dialler, acceptor)


async def check(pair, text, dialler, acceptor):
    with pytest.raises(DialError) as caught:
        await pair.dial("b")
    assert caught.value.failure is DialFailure.HANDSHAKE
    assert str(caught.value) == f"10.0.0.2:7946 (b) {text}"
    await trio.sleep(1)
    assert pair.left.statistics().dial_faults == {dialler: 1}
    found = pair.right.statistics()
    assert (found.accept_faults, found.handshakes) == (acceptor, 0)
    if acceptor:
        assert found.ready == 0, "a rejected peer's stream must not be ready to accept"


async def test_a_peer_without_a_certificate_can_neither_connect_nor_accept():
    async with Pair(no_certificate("a"), named("b")) as pair:
        text = "requires a certificate, and we have none"
        await check(pair, text, "refused_missing", {"no_certificate": 1})
    async with Pair(named("a"), no_certificate("b")) as pair:
        with pytest.raises(DialError, match=r"^10.0.0.2:7946 ") as caught:
            await pair.dial()
        assert caught.value.failure is DialFailure.HANDSHAKE


async def test_a_connect_fails_if_the_certificate_names_another_member():
    async with Pair(named("a"), named("c", "d")) as pair:
        with pytest.raises(DialError) as caught:
            await pair.dial("b")
        text = "10.0.0.2:7946 (b) presented the certificate of another member: 'c' and 'd'"
        assert str(caught.value) == text
        assert caught.value.failure is DialFailure.HANDSHAKE
        assert pair.left.statistics().dial_faults == {"wrong_name": 1}
        # The other side is not at fault and just sees the stream end.
        stream, _ = await pair.right.accept_stream()
        with pytest.raises(trio.BrokenResourceError):
            await stream.receive_some(1)


async def test_a_connect_without_an_expected_name_accepts_any_member_name(pair):
    ours, theirs = await pair.connect(None)
    assert (ours.peer_names, theirs.peer_names) == (("b",), ("a",))
    assert pair.left.statistics().streams_opened == 1
    assert pair.right.statistics().streams_accepted == 1


async def test_names_are_compared_literally_and_need_not_be_host_names():
    name = "Web/7 östlich"
    async with Pair(named("a"), contexts("*.example.org", common_name=name)) as pair:
        for other in ("b.example.org", "*.EXAMPLE.org", "", name):
            with pytest.raises(DialError):
                await pair.dial(other)
        assert (await pair.dial("*.example.org")).peer_names == ("*.example.org",)
    common_name_only = resign_certificate(CA.issue_cert("b", common_name=name))
    async with Pair(named("a"), contexts(leaf=common_name_only)) as pair:
        assert (await pair.dial(name)).peer_names == (name,)


async def test_without_require_name_the_ca_alone_decides():
    for ours, theirs in ((nameless("a"), nameless("b")), (named("a"), named("c"))):
        async with Pair(ours, theirs, require_name=False) as pair:
            left, right = await pair.connect("b")
            assert (left.peer_names, right.peer_names) == ((), ())
    async with Pair(named("a"), of_another_ca("b"), require_name=False) as pair:
        with pytest.raises(DialError):
            await pair.dial("b")


# -- peers that do not speak TLS 1.3 ------------------------------------------------------


async def dial_to(respond):
    """Dial a peer whose accepting side the test supplies, and return the error and dial fault."""
    network = MemoryNetwork()
    other = network.transport("other")

    async def accept():
        await respond((await other.accept_stream())[0])

    async with TLSTransport(network.transport("ours"), *named("a")) as ours:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept)
            with pytest.raises(DialError, match=r"^other:7946 \(b\) ") as caught:
                await ours.open_stream(other.local_address, "b")
        [fault] = ours.statistics().dial_faults
    return caught.value, fault


async def test_a_plaintext_server_is_reported_as_not_speaking_tls():
    async def respond(stream):
        await stream.receive_some(10)
        await stream.send_all(b"\x83\x01\x02\x03 what is that?")

    error, fault = await dial_to(respond)
    assert str(error) == "other:7946 (b) does not speak TLS"
    assert (error.failure, fault) == (DialFailure.HANDSHAKE, "plain")


@pytest.mark.parametrize("is_reset", [False, True])
async def test_a_close_and_a_reset_during_the_handshake_are_distinguished(is_reset):
    async def go(stream):
        await stream.receive_some(10_000)
        stream.close_now(is_reset=is_reset)

    error, fault = await dial_to(go)
    assert error.failure is (DialFailure.RESET if is_reset else DialFailure.HANDSHAKE)
    assert fault == ("broken" if is_reset else "closed")


def only_tls_1_2(pair):
    for context in pair:
        context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_2
    return pair


async def test_a_server_without_tls_1_3_is_rejected():
    async def respond(stream):
        old = trio.SSLStream(stream, only_tls_1_2(contexts("b"))[0], server_side=True)
        with pytest.raises(trio.BrokenResourceError):
            await old.do_handshake()
        await trio.aclose_forcefully(old)

    assert (await dial_to(respond))[0].failure is DialFailure.HANDSHAKE


async def test_a_tls_1_2_client_gets_a_protocol_version_alert(pair):
    inner = await pair.inner[0].open_stream(pair.right.local_address)
    stream = trio.SSLStream(inner, only_tls_1_2(contexts("b"))[1])
    with pytest.raises(trio.BrokenResourceError) as caught:
        await stream.do_handshake()
    assert "PROTOCOL_VERSION" in str(caught.value.__cause__)
    await trio.sleep(1)
    assert pair.right.statistics().accept_faults == {"version": 1}


@pytest.mark.parametrize(
    "first", [b"\x83\x01\x02\x03\x04\x05\x06", b"GET / HTTP/1.0\r\n\r\n", bytes(20), b"\xff" * 99]
)
async def test_a_plaintext_client_is_counted_as_a_plain_fault(first, pair):
    stream = await pair.inner[0].open_stream(pair.right.local_address)
    await stream.send_all(first)
    await trio.sleep(1)
    assert pair.right.statistics().accept_faults == {"plain": 1}


# -- garbage, and how it is logged -----------------------------------------------------


def altered(rng, data):
    """Return ``data`` truncated, extended or with some bytes changed."""
    changed = bytearray(data)
    for _ in range(rng.choice((0, 1, 1, 2, 9, 99))):
        changed[rng.randrange(len(changed))] = rng.randrange(256)
    end = rng.choice((len(changed), rng.randrange(len(changed))))
    return bytes(changed[:end]) + rng.choice((b"", b"", rng.randbytes(50)))


def first_message(context, received=b"", **side):
    """Return OpenSSL's first handshake message, or its response to ``received``."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    incoming.write(received)
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(incoming, outgoing, **side).do_handshake()
    return outgoing.read()


@pytest.mark.history(2, quick=1)
async def test_garbage_from_a_client_ends_only_its_own_connection(gossip_seed, caplog, pair):
    rng = random.Random(gossip_seed)
    hello = first_message(named("a")[1])
    for _ in range(100):
        stream = await pair.inner[0].open_stream(pair.right.local_address)
        with suppress(trio.BrokenResourceError):
            await stream.send_all(altered(rng, hello))
        if rng.random() < 0.5:
            await stream.aclose()
    await trio.sleep(20)
    found = pair.right.statistics()
    assert (found.handshakes, found.ready) == (0, 0)
    assert sum(found.accept_faults.values()) == 100
    await pair.connect("b")
    assert all(each.levelname == "WARNING" for each in caplog.records)


@pytest.mark.long
async def test_garbage_from_a_server_raises_dial_error():
    rng = random.Random(1)

    async def respond(stream):
        hello = await stream.receive_some(10_000)
        with suppress(trio.BrokenResourceError):
            await stream.send_all(
                altered(rng, first_message(named("b")[0], hello, server_side=True))
            )
            await stream.send_eof()

    for _ in range(120):
        error, _ = await dial_to(respond)
        assert error.failure in (DialFailure.HANDSHAKE, DialFailure.RESET)


async def test_each_kind_of_fault_is_logged_once_a_minute(caplog):
    caplog.set_level(logging.WARNING, "trio_gossip_transports.tls")
    async with Pair(expired("a"), named("b")) as pair:
        for _ in range(5):
            with pytest.raises(DialError):
                await pair.dial("b")
        await trio.sleep(1)
        ours = [each.message for each in caplog.records if "rejected" in each.message]
        assert ours == ["10.0.0.2:7946 (b) rejected our certificate: it has expired"]
        assert len(caplog.records) == 2
        assert pair.right.statistics().accept_faults == {"expired": 5}
        await trio.sleep(60)
        with pytest.raises(DialError):
            await pair.dial("b")
        assert len(caplog.records) >= 3
