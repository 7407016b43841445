"""TLS trusts only the given CA, also if truststore has replaced ``ssl.SSLContext``."""

import runpy
import ssl

import pytest
import truststore

from tests.transports.tls.test_contexts import write
from tests.transports.tls_helpers import OTHER_CA, Pair, contexts, named
from trio_gossip.transport import DialError
from trio_gossip_transports import MemoryNetwork, TLSTransport, tls_contexts
from trio_gossip_transports._tls import contexts as module

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.fixture
def inject(tmp_path, monkeypatch):
    """Return a function that injects truststore, on a host that trusts another CA."""
    OTHER_CA.cert_pem.write_to_path(str(tmp_path / "host.pem"))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "host.pem"))
    return lambda: monkeypatch.setattr(ssl, "SSLContext", truststore.SSLContext)


@pytest.mark.parametrize("order", ["before the import", "after the import"])
async def test_only_the_given_ca_is_trusted_after_an_injection(tmp_path, inject, order):
    peer = named("b")
    stranger = contexts("x", ca=OTHER_CA)
    files = write(tmp_path, "a")
    inject()
    create = tls_contexts
    if order == "before the import":
        create = runpy.run_path(module.__file__)["tls_contexts"]
    ours = create(*files)
    async with Pair(ours, peer) as pair:
        await pair.connect("b")
    for dialling, accepting, name in ((ours, stranger, "x"), (stranger, ours, "a")):
        async with Pair(dialling, accepting) as pair:
            with pytest.raises(DialError):
                await pair.left.open_stream(pair.right.local_address, name)


def test_a_program_can_still_read_and_tighten_the_contexts(tmp_path, inject):
    files = write(tmp_path, "a")
    inject()
    for context in tls_contexts(*files):
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.maximum_version = ssl.TLSVersion.TLSv1_3
        assert ssl.VERIFY_X509_STRICT in context.verify_flags
        assert context.verify_mode is ssl.CERT_REQUIRED


class Derived(truststore.SSLContext):
    """A program's subclass."""


class Vendored(ssl.SSLContext):
    """The class that pip-system-certs injects."""

    __module__ = "pip._vendor.truststore._api"


@pytest.mark.parametrize("kind", [truststore.SSLContext, Derived, Vendored])
@pytest.mark.parametrize("which", [0, 1], ids=["server", "client"])
async def test_a_context_of_truststore_is_refused_at_the_start_and_at_a_reload(kind, which):
    own = list(named("a"))
    own[which] = kind(own[which].protocol)
    cure = "trusts every CA of this host; create the contexts with tls_contexts"
    inner = MemoryNetwork().transport("a")
    with pytest.raises(ValueError, match=cure):
        TLSTransport(inner, *own)
    async with TLSTransport(inner, *named("a")) as transport:
        with pytest.raises(ValueError, match=cure):
            transport.reload(*own)
        assert transport.statistics().reloads == 0
