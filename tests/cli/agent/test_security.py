"""Keys and certificates: generation, loading, one-line errors, and use in a transport."""

from __future__ import annotations

import base64
import errno
import os
import ssl
import stat
from contextlib import contextmanager
from io import BytesIO, TextIOWrapper
from pathlib import Path

import attrs
import pytest
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)

from tests.cli.certificate_files import CA, OTHER_CA, issued, write_member
from tests.cli.processes import refusal, run
from tests.transports.tls_helpers import latin
from trio_gossip._bootstrap.certificates import PEM_BYTES_MAX, load_certificates
from trio_gossip._bootstrap.security import Security, SecuritySettings
from trio_gossip._util.text import BadInputError
from trio_gossip.cli.agent import security as module
from trio_gossip.cli.agent.security import INPUT_BYTES_MAX, read_key
from trio_gossip_transports import EncryptedTransport, Key, Keyring, MemoryNetwork, TLSTransport


@contextmanager
def refused(part: str):
    with pytest.raises(BadInputError) as caught:
        yield caught
    assert part in str(caught.value)
    assert "\n" not in str(caught.value)


def load_keyring(path):
    return Security(SecuritySettings(keyring=str(path)), "a")


# -- keygen -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "size"), [((), 32), (("--bits", 128), 16), (("--bits", 192), 24)]
)
def test_keygen_prints_a_random_key_as_one_line_of_base64(options, size):
    first, second = run("keygen", *options), run("keygen", *options)
    for result in (first, second):
        assert result.exit_code == 0
        assert result.stderr == ""
        assert result.stdout.count("\n") == 1
        assert len(base64.b64decode(result.stdout, validate=False)) == size
    assert first.stdout != second.stdout


@pytest.mark.long
@pytest.mark.parametrize("umask", [0o000, 0o777])
def test_keygen_out_writes_a_loadable_keyring_with_mode_600(tmp_path, umask):
    path = tmp_path / "new.keys"
    before = os.umask(umask)
    try:
        result = run("keygen", "--out", path)
    finally:
        os.umask(before)
    assert result.exit_code == 0
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    (key,) = Keyring.load(path).list()
    assert result.stdout == f"wrote key {key.fingerprint} to {path}\n"
    assert key.text not in result.output


@pytest.mark.parametrize("kind", ["file", "link"])
def test_keygen_out_does_not_overwrite_a_file_or_follow_a_link(tmp_path, kind):
    path, target = tmp_path / "new.keys", tmp_path / "target"
    if kind == "file":
        path.write_text("precious")
    else:
        path.symlink_to(target)
    assert refusal("keygen", "--out", path) == f"trio-gossip: --out {path}: file exists\n"
    assert kind == "link" or path.read_text() == "precious"
    assert not target.exists()


def test_keygen_leaves_no_partial_file_on_a_full_disk(tmp_path, monkeypatch):
    def full(_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(module.os, "fsync", full)
    assert "no space left" in refusal("keygen", "--out", tmp_path / "new.keys")
    assert list(tmp_path.iterdir()) == []


# -- reading a key ----------------------------------------------------------------------


@pytest.fixture
def key():
    return Key.generate()


def type_in(monkeypatch, data: bytes) -> None:
    monkeypatch.setattr(module.sys, "stdin", TextIOWrapper(BytesIO(data)))


def test_a_key_is_read_from_a_file_or_standard_input(tmp_path, monkeypatch, key):
    path = tmp_path / "key"
    path.write_text(f"# new\n\n{key.text}\n")
    path.chmod(0o600)
    assert read_key(str(path)) == key
    type_in(monkeypatch, f"  # new\n{key.text}".encode("utf-8-sig"))
    assert read_key("-") == key
    monkeypatch.setattr(module.sys, "stdin", None)  # standard input is closed
    with refused("standard input: no key found"):
        read_key("-")


@pytest.mark.parametrize(
    ("text", "part"),
    [
        ("", "no key found"),
        ("# only a comment\n", "no key found"),
        ("{key}\n{key}\n", "expected one key, found 2"),
        ("{key}x{key}", "a key must be base64"),
        ("\u00fc", "a key must be base64"),
        ("#" * (INPUT_BYTES_MAX + 1), "longer than 16384 bytes"),
    ],
)
@pytest.mark.parametrize("source", ["file", "-"])
def test_an_invalid_key_gives_a_one_line_error_that_omits_the_key(
    tmp_path, monkeypatch, key, source, text, part
):
    data = text.replace("{key}", key.text).encode()
    if source == "-":
        type_in(monkeypatch, data)
        part = "a key must be base64" if text == "\u00fc" else part
    else:
        source = str(tmp_path / "key")
        (tmp_path / "key").write_bytes(data)
        (tmp_path / "key").chmod(0o600)
    with refused(part) as caught:
        read_key(source)
    shown = "standard input" if source == "-" else source
    assert str(caught.value).startswith(f"{shown}: ")
    assert key.text not in str(caught.value)


@pytest.mark.parametrize("given", ["{0}=", '"{0}="', "{0},{0}", "# a comment\n{0}=\n"])
def test_a_key_given_as_a_path_is_omitted_from_the_error(key, given):
    unpadded = key.text.rstrip("=")
    for load in (read_key, load_keyring):
        with refused("(a key was given instead of a path): no such file") as caught:
            load(given.format(unpadded))
        assert unpadded not in str(caught.value)


@pytest.mark.parametrize("load", [read_key, load_keyring])
def test_a_missing_key_file_mentions_keygen(tmp_path, load):
    path = str(tmp_path / "none")
    with refused("trio-gossip keygen --out FILE") as caught:
        load(path)
    assert f"{path}: no such file or directory" in str(caught.value)


# -- keyrings ---------------------------------------------------------------------------


@pytest.fixture
def keyring(tmp_path):
    path = tmp_path / "ring"
    Keyring([Key.generate()]).save(path)
    return path


@pytest.mark.parametrize("mode", [0o644, 0o604, 0o620, 0o660, 0o666])
def test_a_keyring_accessible_to_other_users_is_rejected(keyring, mode):
    keyring.chmod(mode)
    with refused(
        f"--keyring {keyring}: other users can access the file (mode {mode:04o}); run: chmod"
    ):
        load_keyring(keyring)
    with refused(f"{keyring}: other users can access the file"):
        read_key(str(keyring))


@pytest.mark.parametrize("content", [b"", b"no key", b"\xff", b"#" * 20_000])
def test_a_keyring_without_keys_is_refused(keyring, content):
    keyring.write_bytes(content)
    with refused(f"--keyring {keyring}: "):
        load_keyring(keyring)


# -- certificates -----------------------------------------------------------------------


@pytest.fixture
def files(tmp_path):
    return write_member(tmp_path, "a", "a.example")


def load(files, name="a", **changes):
    return load_certificates(attrs.evolve(files, **changes), name)


@pytest.mark.long
def test_matching_tls_files_load_with_or_without_an_intermediate_ca(tmp_path, files):
    found = load(files)
    assert found.names == ("a", "a.example")
    assert found.until == load(files, name="a.example").until
    load(write_member(tmp_path, "a", leaf=CA.create_child_ca().issue_cert("a")))


@pytest.mark.long
@pytest.mark.parametrize(
    ("leaf", "part"),
    [
        (
            lambda: issued("a", first=-9, last=-1),
            "the certificate or its CA has expired; the current time is",
        ),
        (
            lambda: issued("a", first=1, last=9),
            "the certificate is not valid yet; the current time is",
        ),
        (lambda: issued("a", ca=OTHER_CA), "not signed by any CA in"),
        (lambda: issued("b", "b.example"), "issued for 'b' and 'b.example', not for 'a'"),
        (lambda: CA.issue_cert("10.0.0.1"), "issued for no usable name"),
        (lambda: latin(CA), "issued for no usable name"),
    ],
)
def test_a_certificate_that_peers_would_refuse_is_refused_here(tmp_path, leaf, part):
    files = write_member(tmp_path, "a", leaf=leaf())
    with refused(part) as caught:
        load(files)
    assert str(caught.value).startswith(f"--tls-cert {files.certificate}: ")


def test_a_key_of_another_certificate_is_refused(tmp_path, files):
    other = write_member(tmp_path, "b")
    with refused(f"--tls-key {other.key}: does not match the certificate in"):
        load(files, key=other.key)


def test_a_password_protected_key_is_rejected_without_a_prompt(files):
    key = load_pem_private_key(Path(files.key).read_bytes(), None)
    locked = key.private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"password")
    )
    Path(files.key).write_bytes(locked)
    with refused(f"--tls-key {files.key}: the key has a password"):
        load(files)


@pytest.mark.parametrize("field", ["certificate", "key", "ca"])
@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\0" * 100,
        b"-----BEGIN CERTIFICATE-----\nnonsense\n-----END CERTIFICATE-----\n",
        b"-----BEGIN PRIVATE KEY-----\nnonsense\n-----END PRIVATE KEY-----\n",
    ],
)
def test_an_invalid_pem_file_is_rejected_with_the_name_of_its_option(files, field, content):
    path = getattr(files, field)
    Path(path).write_bytes(content)
    option = {"certificate": "--tls-cert", "key": "--tls-key", "ca": "--tls-ca"}[field]
    expected = "private key" if field == "key" else "certificate"
    with refused(f"{option} {path}: no {expected} in PEM format found"):
        load(files)


@pytest.mark.parametrize(
    ("kind", "part"),
    [
        ("missing", "no such file or directory"),
        ("folder", "is a directory"),
        ("pipe", "not a regular file"),
        ("long", "the file is larger than 1048576 bytes"),
        ("null", "embedded null"),
    ],
)
def test_a_file_that_cannot_be_read_is_refused_at_once(tmp_path, files, kind, part):
    path = str(tmp_path / "odd")
    if kind == "folder":
        path = str(tmp_path)
    elif kind == "pipe":
        os.mkfifo(path, 0o600)
    elif kind == "long":
        Path(path).write_bytes(b"\n" * (PEM_BYTES_MAX + 1))
    elif kind == "null":
        path = "a\0b"
    with refused(f"--tls-key {path}: {part}"):
        load(files, key=path)
    with refused("--keyring "):
        load_keyring(path)


@pytest.mark.long
def test_a_world_readable_private_key_logs_one_warning(files, caplog):
    Path(files.key).chmod(0o640)  # group access to certificates is common
    load(files)
    assert caplog.messages == []
    Path(files.key).chmod(0o644)
    load(files)
    assert caplog.messages == [
        f"--tls-key {files.key}: this private key is accessible to all users"
    ]


# -- the resulting transport ------------------------------------------------------------


@pytest.mark.long
async def test_the_encrypted_transport_wraps_the_tls_transport(files, keyring):
    settings = SecuritySettings(
        keyring=str(keyring), label=b"prod", accept_plain=True, send_plain=True, tls=files
    )
    inner = MemoryNetwork().transport("a")
    async with Security(settings, "a").wrap(inner) as transport:
        assert isinstance(transport, EncryptedTransport)
        assert isinstance(transport.inner, TLSTransport)
        assert transport.accept_plain is True
        assert transport.send_plain is True
        assert transport._label == b"prod"


def test_an_openssl_error_is_reported_in_one_line(files, monkeypatch):
    def refuse(*_):
        raise ssl.SSLError(1, "[SSL: EE_KEY_TOO_SMALL] ee key too small")

    monkeypatch.setattr("trio_gossip_transports._tls.contexts.tls_contexts", refuse)
    with refused(f"--tls-cert {files.certificate}: cannot be used: "):
        load(files)


async def test_a_label_without_keys_is_not_reported_as_encryption():
    security = Security(SecuritySettings(label=b"prod", sealing="memberlist"), "a")
    async with security.wrap(MemoryNetwork().transport("10.0.0.1")):
        assert security.describe() == {"sealed": False, "tls": False, "label": "prod"}
