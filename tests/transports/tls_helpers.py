"""Helpers for the TLS tests: certificates of every kind, and members on one network."""

import ssl
from datetime import UTC, datetime, timedelta
from functools import cache

import trio
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from trio_gossip._model.addresses import Address
from trio_gossip_transports import MemoryNetwork, TLSTransport
from trio_gossip_transports._tls.contexts import IGNORE_UNEXPECTED_EOF
from trio_gossip_transports._tls.packets.link import frame

CA = trustme.CA()
OTHER_CA = trustme.CA()


def contexts(*names, ca=CA, trusts=CA, leaf=None, shows=True, **issued):
    """Return a member's server and client contexts, using ``leaf`` or a new certificate."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    server.num_tickets = 0
    certificate = (leaf or ca.issue_cert(*names, **issued)) if shows else None
    for context in (server, client):
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.verify_mode = ssl.CERT_REQUIRED
        context.options &= ~IGNORE_UNEXPECTED_EOF
        trusts.configure_trust(context)
        if certificate is not None:
            certificate.configure_cert(context)
    return server, client


@cache
def named(*names):
    return contexts(*names)


def days(number):
    return datetime.now(UTC) + timedelta(days=number)


def expired(name):
    return contexts(name, not_before=days(-9), not_after=days(-1))


def not_yet_valid(name):
    return contexts(name, not_before=days(1), not_after=days(9))


def resign_certificate(leaf, *extensions, ca=CA):
    """Re-sign a certificate with only these extensions, since trustme cannot add custom ones."""
    known = x509.load_pem_x509_certificate(leaf.cert_chain_pems[0].bytes())
    odd = x509.CertificateBuilder(
        known.issuer,
        known.subject,
        known.public_key(),
        known.serial_number,
        known.not_valid_before_utc,
        known.not_valid_after_utc,
        [x509.Extension(each.oid, critical=False, value=each) for each in extensions],
    )
    signer = load_pem_private_key(ca.private_key_pem.bytes(), None)
    signed = odd.sign(signer, SHA256()).public_bytes(Encoding.PEM)
    return trustme.LeafCert(leaf.private_key_pem.bytes(), signed, [])


def latin(ca=CA):
    """Return a certificate for ``b`` and for ``jörg`` in Latin-1, which OpenSSL accepts."""
    names = x509.UnrecognizedExtension(
        x509.SubjectAlternativeName.oid, b"\x30\x09\x82\x01b\x82\x04j\xf6rg"
    )
    return resign_certificate(ca.issue_cert("b"), names, ca=ca)


class Pair:
    """Two TLS members on one in-memory network, of which the second accepts."""

    def __init__(self, ours, theirs, **options):
        network = MemoryNetwork()
        self.inner = network.transport("10.0.0.1"), network.transport("10.0.0.2")
        self.left = TLSTransport(self.inner[0], *ours, **options)
        self.right = TLSTransport(self.inner[1], *theirs, **options)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.left.aclose()
        await self.right.aclose()

    async def dial(self, name=None):
        with trio.fail_after(60):
            return await self.left.open_stream(self.right.local_address, name)

    async def connect(self, name=None):
        ours = await self.dial(name)
        with trio.fail_after(60):
            theirs, _ = await self.right.accept_stream()
        return ours, theirs


# -- packets over streams --------------------------------------------------------------


@cache
def issued(*names):
    """Return new contexts. Those from ``named`` already have their ALPN protocols set."""
    return contexts(*names)


def over(inner, *names, **options):
    """Return a TLS transport that sends its packets over streams."""
    return TLSTransport(inner, *issued(*names), packets="streams", **options)


class TlsGroup:
    """A group of members whose host names equal their member names, all closed on exit."""

    def __init__(self):
        self.network = MemoryNetwork()
        self._open = []

    def member(self, name, *, host="", port=7946, **options):
        transport = over(self.network.transport(host or name, port), name, **options)
        self._open.append(transport)
        return transport

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        for transport in self._open:
            await transport.aclose()


def at(name, port=7946):
    return Address(name, port)


def hello(port=7946):
    """Return the first frame that the opener of a connection sends."""
    return frame(b"\x01" + port.to_bytes(2, "big"))


async def received(transport, count=1):
    """Return the next ``count`` packets, failing if they do not arrive in time."""
    packets = []
    with trio.fail_after(60):
        while len(packets) < count:
            packets += await transport.receive_packets()
    return packets


async def received_payloads(transport, count=1):
    """Return the payloads of the next ``count`` packets."""
    return [packet.data for packet in await received(transport, count)]


async def connection(tls_group, to, *names):
    """Open a packet connection to a member, on which the test sends every byte itself."""
    inner = tls_group.network.transport(names[0])
    ours = over(inner, *names)
    tls_group._open.append(ours)
    return await ours._dial_for_packets(at(to), to)


def pool(transport):
    """Return the transport's packet statistics."""
    return transport.statistics().packets
