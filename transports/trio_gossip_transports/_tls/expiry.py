"""Certificates that end soon, told before others refuse this member: :class:`Expiry`."""

from __future__ import annotations

import logging
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final

import attrs
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from os import PathLike

    from cryptography.x509 import Certificate

TOLD_SECONDS: Final = (14 * 86_400.0, 86_400.0, 0.0)
"""How long before a certificate expires a warning is logged: once at each of these."""

_CURES: Final = {
    "member": "renew it, then run trio-gossip reload or call TLSTransport.reload",
    "authority": "all members need certificates of a new CA",
}

_log = logging.getLogger("trio_gossip_transports.tls_expiry")


@attrs.frozen
class CertificateEnd:
    """The end of a certificate without which others refuse this member.

    Attributes:
        whose: ``"member"``, or ``"authority"`` for the one of those above it that ends first.
        name: whom it names.
        at: in Unix seconds.
    """

    whose: str
    name: str
    at: float

    def stage(self, now: float) -> int:
        """How many of :data:`TOLD_SECONDS` have come."""
        return sum(now >= self.at - seconds for seconds in TOLD_SECONDS)

    def warning(self, now: float) -> str:
        """One sentence with the date and the cure."""
        is_over = now >= self.at
        verb = "ended" if is_over else "ends"
        then = ", and others refuse this member" if is_over else ""
        # A clock that is wrong is seen by the second date.
        dates = f"on {_date(self.at)}, here it is {_date(now)}"
        return f"the certificate of {self.name!r} {verb} {dates}{then}: {_CURES[self.whose]}"


class Expiry:
    """The ends of a member's certificates, and what was said of them.

    Nothing runs in the background: each handshake calls :meth:`tell`.
    """

    def __init__(self, ends: Sequence[CertificateEnd]) -> None:
        self._told: dict[str, int] = {}
        self.replace(ends)

    @property
    def ends(self) -> Mapping[str, float]:
        """In Unix seconds, by whose certificate it is; empty where that is not known."""
        return {end.whose: end.at for end in self._ends}

    def warnings(self) -> list[str]:
        """A sentence for each certificate that has ended or will soon."""
        now = time.time()
        return [end.warning(now) for end in self._ends if end.stage(now)]

    def replace(self, ends: Sequence[CertificateEnd]) -> None:
        """There are other certificates. What was said of the old ones is not said again: some
        certificates are good for a day, and renewed each night.
        """
        self._ends = ends
        self.tell()

    def tell(self) -> None:
        """Write to the log what has to be said by now, and was not."""
        now = time.time()
        for end in self._ends:
            stage = end.stage(now)
            if stage > self._told.get(end.whose, 0):
                _log.warning("%s", end.warning(now))
            self._told[end.whose] = stage


def read_ends(
    certificate: str | PathLike[str], ca: str | PathLike[str]
) -> tuple[CertificateEnd, ...]:
    """Look when the certificates of a member end.

    Args:
        certificate: PEM file with its own and those between it and the CA.
        ca: PEM file with those that are trusted.

    Returns:
        None for certificates that only OpenSSL can read.

    Raises:
        OSError: a file cannot be read.
    """
    from cryptography import x509  # lazily: a tenth of a member's start, also without TLS

    try:
        own, *between = x509.load_pem_x509_certificates(Path(certificate).read_bytes())
        trusted = x509.load_pem_x509_certificates(Path(ca).read_bytes())
    except ValueError:
        return ()
    ends = [CertificateEnd("member", _name_of(own), own.not_valid_after_utc.timestamp())]
    above = _signers(own, between, trusted)
    if above:
        first = min(above, key=lambda each: each.not_valid_after_utc)
        subject = first.subject.rfc4514_string()
        ends.append(CertificateEnd("authority", subject, first.not_valid_after_utc.timestamp()))
    return tuple(ends)


def _signers(
    certificate: Certificate, between: list[Certificate], trusted: list[Certificate]
) -> list[Certificate]:
    """The certificates above one, up to the first that is trusted. Of two for the same signer,
    as during a change of the CA, the one that is good for longer.
    """
    known = sorted((*trusted, *between), key=lambda each: each.not_valid_after_utc, reverse=True)
    signers: list[Certificate] = []
    while certificate not in trusted:
        above = (each for each in known if each not in signers and _has_signed(each, certificate))
        found = next(above, None)
        if found is None:
            break
        signers.append(found)
        certificate = found
    return signers


def _has_signed(signer: Certificate, certificate: Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(signer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True


def _name_of(certificate: Certificate) -> str:
    """The DNS names; without any, the whole subject."""
    from cryptography import x509

    names: list[str] = []
    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        names = found.value.get_values_for_type(x509.DNSName)
    except (ValueError, x509.ExtensionNotFound, x509.UnsupportedGeneralNameType):
        pass
    return " ".join(names) or certificate.subject.rfc4514_string()


def _date(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M} UTC"
