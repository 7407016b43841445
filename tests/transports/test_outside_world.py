"""Tests of compatibility with operating systems, libraries and cluster managers."""

from __future__ import annotations

import errno
import os
import ssl
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import trustme

from trio_gossip_transports import Key, Keyring, open_socket_transport
from trio_gossip_transports._keyring import file
from trio_gossip_transports._keyring.file import read_key_file
from trio_gossip_transports._sockets import accept as accepting
from trio_gossip_transports._tls.contexts import tls_contexts
from trio_gossip_transports._tls.stream import names_of


def shake_hands(server, client):
    """Run both sides of a TLS handshake in memory."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        server.wrap_bio(to_server, to_client, server_side=True),
        client.wrap_bio(to_client, to_server),
    ]
    for _ in range(4):
        for side in sides:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()


@pytest.mark.long
def test_trusting_an_intermediate_ca_does_not_trust_its_sibling(tmp_path):
    company = trustme.CA()
    ours, theirs = company.create_child_ca(), company.create_child_ca()

    def contexts(ca, name):
        leaf = ca.issue_cert(name)
        certificate, key, anchor = (tmp_path / f"{name}.{kind}" for kind in ("pem", "key", "ca"))
        certificate.write_bytes(b"".join(blob.bytes() for blob in leaf.cert_chain_pems))
        leaf.private_key_pem.write_to_path(key)
        ours.cert_pem.write_to_path(anchor)
        return tls_contexts(certificate, key, anchor)

    server, client = contexts(ours, "a")
    shake_hands(server, client)
    _, stranger = contexts(theirs, "b")
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(server, stranger)


def test_the_common_name_is_ignored_if_there_are_dns_names():
    subject = ((("commonName", "victim"),),)
    assert names_of({"subject": subject}) == ("victim",)
    assert names_of({"subject": subject, "subjectAltName": (("DNS", "b"),)}) == ("b",)


async def test_an_accepted_connection_without_a_peer_address_is_skipped(monkeypatch):
    """macOS returns an empty address for such a connection, which Python turns into ``None``."""
    async with (
        await open_socket_transport("127.0.0.1", 0) as server,
        await open_socket_transport("127.0.0.1", 0) as client,
    ):
        real, gone = server._tcp, []

        class Listener:
            def __getattr__(self, name):
                return getattr(real, name)

            def accept(self):
                connection, address = real.accept()
                return connection, (address if gone else gone.append(connection))

        monkeypatch.setattr(accepting.trio.lowlevel, "wait_readable", _readable(real))
        server._accepter._tcp = Listener()
        first = await client.open_stream(server.local_address)
        second = await client.open_stream(server.local_address)
        stream, _ = await server.accept_stream()
        assert server.statistics().accept_errors == {"ECONNABORTED": 1}
        for each in (first, second, stream):
            await each.aclose()


def _readable(sock):
    wait = accepting.trio.lowlevel.wait_readable
    return lambda each: wait(sock if hasattr(each, "accept") else each)


async def test_an_oversized_receive_buffer_is_rejected_with_the_valid_range():
    with pytest.raises(ValueError, match="from 1 to 2147483647"):
        await open_socket_transport("127.0.0.1", 0, receive_buffer=2**31)


# -- key files -------------------------------------------------------------------------


def test_comments_survive_a_rotation(tmp_path):
    old, new = Key.generate(), Key.generate()
    path = tmp_path / "keys"
    path.write_text(f"# Schlüssel des Ladens\n{old.text}\n# the end\n")
    path.chmod(0o600)
    for _ in range(2):
        ring = Keyring.load(path, autosave=True)
        ring.install(new)
        ring.use(new)
    ring.remove(old, grace=0.0)
    assert path.read_text().splitlines() == [
        "# trio-gossip keyring: the first key seals, all open",
        "# Schlüssel des Ladens",
        new.text,
        f"former {old.id.hex()}",
        "# the end",
    ]


@pytest.mark.parametrize(
    ("mode", "owner", "is_our_group", "user", "is_read"),
    [
        (0o440, 0, True, 1000, True),
        (0o440, 0, True, 0, True),
        (0o640, 0, False, 0, True),
        (0o440, 0, False, 1000, False),
        (0o640, 1000, True, 1000, False),
        (0o460, 0, True, 1000, False),
        (0o444, 0, True, 1000, False),
        (0o444, 0, True, 0, False),
    ],
)
def test_a_root_owned_kubernetes_secret_is_read_if_only_group_readable(
    tmp_path, monkeypatch, mode, owner, is_our_group, user, is_read
):
    path = tmp_path / "keys"
    path.write_text(Key.generate().text)
    path.chmod(mode)
    real = os.fstat

    def fstat(descriptor):
        status = list(real(descriptor))
        status[4:6] = [owner, os.getegid() if is_our_group else 54321]
        return os.stat_result(status)

    monkeypatch.setattr(file.os, "fstat", fstat)
    monkeypatch.setattr(file.os, "geteuid", lambda: user)
    if is_read:
        assert len(read_key_file(path).keys) == 1
    else:
        with pytest.raises(ValueError, match="other users can access the file"):
            read_key_file(path)


@pytest.mark.parametrize("is_read_only", [False, True])
def test_the_advice_for_a_wrong_mode_has_no_chmod_on_a_read_only_mount(
    tmp_path, monkeypatch, is_read_only
):
    path = tmp_path / "keys"
    path.write_text(Key.generate().text)
    path.chmod(0o644)
    mount = SimpleNamespace(f_flag=os.ST_RDONLY if is_read_only else 0)
    monkeypatch.setattr(file.os, "fstatvfs", lambda _: mount)
    with pytest.raises(ValueError, match=r"mount it with mode 0440 .*defaultMode") as caught:
        read_key_file(path)
    assert ("chmod" in str(caught.value)) != is_read_only


def test_keys_that_could_not_be_written_are_written_later(tmp_path, monkeypatch, caplog):
    path = tmp_path / "keys"
    Keyring([Key.generate()]).save(path)
    ring, new = Keyring.load(path, autosave=True), Key.generate()

    def busy(self, target):
        raise OSError(errno.EBUSY, "Device or resource busy")

    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", busy)
        ring.install(new)
        ring.save_again()
        assert "not saved to" in ring.unsaved
        assert "mount its folder" in ring.unsaved
        assert len(caplog.messages) == 1, "the failure must be logged once, not for each retry"
    ring.save_again()
    assert not ring.unsaved
    assert new in read_key_file(path).keys


def test_saving_succeeds_if_the_directory_cannot_be_synced(tmp_path, monkeypatch):
    real = os.open

    def refuse(path, flags, *arguments):
        if flags & os.O_DIRECTORY:
            raise OSError(errno.EACCES, "Permission denied")
        return real(path, flags, *arguments)

    monkeypatch.setattr(file.os, "open", refuse)
    Keyring([Key.generate()]).save(tmp_path / "keys")
    assert (tmp_path / "keys").exists()
