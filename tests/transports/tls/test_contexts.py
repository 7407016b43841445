"""Tests that TLS contexts load from files and that overly permissive contexts are rejected."""

import ssl

import pytest
import trio
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)

from tests.transports.tls_helpers import CA, OTHER_CA, Pair, contexts, named
from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import classify_dial_error
from trio_gossip_transports import MemoryNetwork, TLSTransport, tls_contexts
from trio_gossip_transports._tls.contexts import IGNORE_UNEXPECTED_EOF
from trio_gossip_transports._tls.stream import names_of


def write(folder, *names, ca=CA):
    files = tuple(folder / name for name in ("cert.pem", "key.pem", "ca.pem"))
    issued = ca.issue_cert(*names)
    files[0].write_bytes(b"".join(blob.bytes() for blob in issued.cert_chain_pems))
    issued.private_key_pem.write_to_path(str(files[1]))
    CA.cert_pem.write_to_path(str(files[2]))
    return files


async def test_contexts_loaded_from_files_establish_tls_1_3_streams(tmp_path, autojump_clock):
    ours = tls_contexts(*write(tmp_path, "a", ca=CA.create_child_ca()))
    async with Pair(ours, named("b")) as pair:
        one, other = await pair.connect("b")
        assert (one.peer_names, other.peer_names) == (("b",), ("a",))
        assert one._secured.version() == "TLSv1.3"
    async with Pair(named("b"), ours) as pair:
        await pair.connect("a")
    async with TLSTransport(MemoryNetwork().transport("a"), *ours) as transport:  # with itself
        one = await transport.open_stream(transport.local_address, "a")
        other, _ = await transport.accept_stream()
        async with one, other, trio.open_nursery() as nursery:
            nursery.start_soon(one.send_all, b"x" * 300_000)
            received = 0
            while received < 300_000:
                received += len(await other.receive_some())


@pytest.fixture
def cuts_ignored_by_default(monkeypatch):
    """Give each new context the default options of Python 3.11.2."""
    if not hasattr(ssl, "OP_IGNORE_UNEXPECTED_EOF"):
        pytest.skip("the option needs OpenSSL 3")

    def ignore_cuts(context, _protocol):
        context.options |= ssl.OP_IGNORE_UNEXPECTED_EOF

    monkeypatch.setattr(ssl.SSLContext, "__init__", ignore_cuts)


@pytest.mark.usefixtures("cuts_ignored_by_default", "autojump_clock")
@pytest.mark.parametrize("reading_end", ["client", "server"])
async def test_a_cut_stream_does_not_read_as_a_clean_end(tmp_path, reading_end):
    loaded = tls_contexts(*write(tmp_path, "a"))
    async with Pair(loaded, loaded) as pair:
        reader, writer = await pair.connect("a")
        if reading_end == "server":
            reader, writer = writer, reader
        await writer._secured.transport_stream.aclose()
        with pytest.raises(trio.BrokenResourceError) as caught:
            await reader.receive_some()
    assert classify_dial_error(caught.value) is DialFailure.ENDED


@pytest.mark.usefixtures("cuts_ignored_by_default", "autojump_clock")
async def test_a_closed_stream_reads_as_a_clean_end(tmp_path):
    loaded = tls_contexts(*write(tmp_path, "a"))
    async with Pair(loaded, loaded) as pair:
        reader, writer = await pair.connect("a")
        await writer.aclose()
        assert await reader.receive_some() == b""


@pytest.mark.usefixtures("cuts_ignored_by_default", "autojump_clock")
async def test_a_health_check_is_not_logged_as_a_failed_handshake(tmp_path, caplog):
    loaded = tls_contexts(*write(tmp_path, "a"))
    async with Pair(loaded, loaded) as pair:
        stream = await pair.inner[0].open_stream(pair.right.local_address)
        await stream.aclose()
        await trio.sleep(1)
        assert pair.right.statistics().accept_faults == {"closed": 1}
    assert not caplog.records


@pytest.mark.usefixtures("cuts_ignored_by_default")
def test_loaded_contexts_keep_the_other_default_options(tmp_path):
    for context in tls_contexts(*write(tmp_path, "a")):
        default = ssl.SSLContext(context.protocol)
        assert context.options ^ default.options == ssl.OP_IGNORE_UNEXPECTED_EOF


@pytest.mark.usefixtures("autojump_clock")
async def test_the_options_of_a_custom_context_are_not_altered():
    custom = contexts("a")
    for context in custom:
        context.options |= IGNORE_UNEXPECTED_EOF
    options = [context.options for context in custom]
    async with Pair(custom, custom) as pair:
        await pair.connect("a")
    assert [context.options for context in custom] == options


def test_only_the_given_ca_is_trusted(tmp_path, monkeypatch):
    other = tmp_path / "other.pem"
    OTHER_CA.cert_pem.write_to_path(str(other))
    monkeypatch.setenv("SSL_CERT_FILE", str(other))
    assert len(ssl.create_default_context().get_ca_certs()) >= 1
    for context in tls_contexts(*write(tmp_path, "a")):
        assert len(context.get_ca_certs()) == 1


def test_missing_or_mismatched_certificate_files_raise(tmp_path):
    certificate, key, ca = write(tmp_path, "a")
    with pytest.raises(FileNotFoundError):
        tls_contexts(tmp_path / "none", key, ca)
    for wrong in ((key, key, ca), (certificate, key, key)):
        with pytest.raises(ssl.SSLError):
            tls_contexts(*wrong)
    CA.issue_cert("b").private_key_pem.write_to_path(str(key))
    with pytest.raises(ssl.SSLError, match=r"KEY_VALUES_MISMATCH|mismatch"):
        tls_contexts(certificate, key, ca)


def test_a_password_protected_key_is_rejected_without_a_prompt(tmp_path):
    certificate, key, ca = write(tmp_path, "a")
    secret = load_pem_private_key(key.read_bytes(), None)
    sealing = BestAvailableEncryption(b"word")
    key.write_bytes(secret.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, sealing))
    with pytest.raises(ssl.SSLError, match="password"):
        tls_contexts(certificate, key, ca)


SERVER, CLIENT = 0, 1
OLD = ssl.TLSVersion.TLSv1_2


@pytest.mark.parametrize(
    ("which", "change", "fault"),
    [
        (SERVER, {"verify_mode": ssl.CERT_OPTIONAL}, "server context must have verify_mode"),
        (CLIENT, {"verify_mode": ssl.CERT_NONE}, "client context must have verify_mode"),
        (SERVER, {"minimum_version": OLD}, "server context must have minimum_version"),
        (CLIENT, {"minimum_version": OLD}, "client context must have minimum_version"),
        (SERVER, {"num_tickets": 2}, "must have num_tickets 0"),
        (CLIENT, {"check_hostname": True}, "must have check_hostname False"),
        (SERVER, None, "server context must use"),
        (CLIENT, None, "client context must use"),
    ],
)
async def test_an_overly_permissive_context_is_rejected(which, change, fault, autojump_clock):
    weak = list(contexts("a"))
    if change is None:
        weak[which] = weak[1 - which]  # the other side's context
    for name, value in (change or {}).items():
        setattr(weak[which], name, value)
    inner = MemoryNetwork().transport("a")
    with pytest.raises(ValueError, match=fault):
        TLSTransport(inner, *weak)
    # The inner transport is untouched: no background task accepts from it.
    async with TLSTransport(inner, *named("a")) as transport:
        with pytest.raises(ValueError, match=fault):
            transport.reload(*weak)
        assert transport.statistics().reloads == 0
        await transport.open_stream(transport.local_address, "a")


def test_creating_a_tls_transport_outside_trio_raises():
    with pytest.raises(RuntimeError):
        TLSTransport(MemoryNetwork().transport("a"), *named("a"))


def test_names_of_returns_only_dns_names_and_none_without_a_certificate():
    assert names_of(None) == names_of({}) == ()
    subject = ((("commonName", "x"),), (("organizationName", "o"),), (("commonName", ""),))
    others = (("DNS", "y"), ("IP Address", "10.0.0.1"), ("DNS", "x"), ("URI", "z:z"))
    assert names_of({"subject": subject, "subjectAltName": others}) == ("y", "x")
