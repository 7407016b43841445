"""Classification of TLS handshake failures (:class:`TLSFault`), and their messages."""

from __future__ import annotations

import ssl
from enum import StrEnum
from typing import Final

from trio_gossip._model.failures import DialFailure
from trio_gossip._util.exports import exported_from


@exported_from("trio_gossip_transports")
class TLSFault(StrEnum):
    """The reason why a TLS handshake failed. The value is the name of its counter."""

    PLAIN = "plain"
    VERSION = "version"
    NO_CERTIFICATE = "no_certificate"
    UNTRUSTED = "untrusted"
    EXPIRED = "expired"
    NOT_YET_VALID = "not_yet_valid"
    INVALID = "invalid"
    NO_NAME = "no_name"
    WRONG_NAME = "wrong_name"
    REFUSED_MISSING = "refused_missing"
    REFUSED_UNTRUSTED = "refused_untrusted"
    REFUSED_EXPIRED = "refused_expired"
    REFUSED_NO_NAME = "refused_no_name"
    REFUSED = "refused"
    CLOSED = "closed"
    BROKEN = "broken"
    TIMED_OUT = "timed_out"
    CROWDED_OUT = "crowded_out"
    PACKETS_DIFFER = "packets_differ"
    OTHER = "other"

    @property
    def text(self) -> str:
        """Return a short description, worded to follow the peer's name or address."""
        return _TEXTS[self]


_TEXTS: Final = {
    TLSFault.PLAIN: "does not speak TLS",
    TLSFault.VERSION: "does not speak TLS 1.3",
    TLSFault.NO_CERTIFICATE: "presented no certificate",
    TLSFault.UNTRUSTED: "presented a certificate that our CA has not signed",
    TLSFault.EXPIRED: "presented a certificate that has expired",
    TLSFault.NOT_YET_VALID: "presented a certificate that is not valid yet",
    TLSFault.INVALID: "presented a certificate that is not valid",
    TLSFault.NO_NAME: "presented a certificate that contains no name",
    TLSFault.WRONG_NAME: "presented the certificate of another member",
    TLSFault.REFUSED_MISSING: "requires a certificate, and we have none",
    TLSFault.REFUSED_UNTRUSTED: "rejected our certificate: its CA has not signed it",
    TLSFault.REFUSED_EXPIRED: "rejected our certificate: it has expired",
    TLSFault.REFUSED_NO_NAME: "rejected our certificate: it contains no name",
    TLSFault.REFUSED: "rejected our certificate",
    TLSFault.CLOSED: "closed the connection during the TLS handshake",
    TLSFault.BROKEN: "broke the connection during the TLS handshake",
    TLSFault.TIMED_OUT: "did not finish the TLS handshake in time",
    TLSFault.CROWDED_OUT: "was dropped as the oldest of too many concurrent TLS handshakes",
    TLSFault.PACKETS_DIFFER: "uses a different packets setting (datagrams or streams)",
    TLSFault.OTHER: "failed the TLS handshake",
}

_BY_VERIFY_CODE: Final = {
    9: TLSFault.NOT_YET_VALID,
    10: TLSFault.EXPIRED,
    18: TLSFault.UNTRUSTED,  # self-signed certificate
    19: TLSFault.UNTRUSTED,  # self-signed certificate in the chain
    20: TLSFault.UNTRUSTED,  # issuer not found locally
    21: TLSFault.UNTRUSTED,  # issuer not found, and the chain has one certificate
}
"""Faults by ``X509_verify_cert`` error code. Any other code is ``INVALID``."""

_BY_REASON: Final = {
    "HTTP_REQUEST": TLSFault.PLAIN,
    "INVALID_ALERT": TLSFault.PLAIN,
    "RECORD_LAYER_FAILURE": TLSFault.PLAIN,
    "UNEXPECTED_MESSAGE": TLSFault.PLAIN,
    "UNEXPECTED_RECORD": TLSFault.PLAIN,
    "WRONG_VERSION_NUMBER": TLSFault.PLAIN,
    "UNEXPECTED_EOF_WHILE_READING": TLSFault.CLOSED,  # Python 3.11.2 raises no SSLEOFError
    "NO_PROTOCOLS_AVAILABLE": TLSFault.VERSION,
    "TLSV1_ALERT_PROTOCOL_VERSION": TLSFault.VERSION,
    "UNSUPPORTED_PROTOCOL": TLSFault.VERSION,
    "WRONG_SSL_VERSION": TLSFault.VERSION,
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": TLSFault.NO_CERTIFICATE,
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": TLSFault.REFUSED_MISSING,
    "TLSV1_ALERT_UNKNOWN_CA": TLSFault.REFUSED_UNTRUSTED,
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": TLSFault.REFUSED_EXPIRED,
    "SSLV3_ALERT_BAD_CERTIFICATE": TLSFault.REFUSED,
    "SSLV3_ALERT_CERTIFICATE_REVOKED": TLSFault.REFUSED,
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": TLSFault.REFUSED,
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE": TLSFault.REFUSED,
    "TLSV1_ALERT_ACCESS_DENIED": TLSFault.REFUSED,
}
"""Faults by OpenSSL reason string. Most reasons that contain ALERT are reported by the peer."""


class HandshakeError(Exception):
    """A failed handshake, with the reason in ``fault``. The inner stream has been closed.

    The message is worded to follow the peer's name or address.
    """

    def __init__(self, fault: TLSFault, detail: str = "") -> None:
        super().__init__(f"{fault.text}: {detail}" if detail else fault.text)
        self.fault = fault

    @property
    def failure(self) -> DialFailure:
        """Return the matching dial failure. A broken connection may only mean a host went down."""
        return DialFailure.RESET if self.fault is TLSFault.BROKEN else DialFailure.HANDSHAKE


def handshake_error(error: BaseException) -> HandshakeError:
    """Classify an exception from a TLS handshake.

    Args:
        error: The exception that the stream raised: OpenSSL's error, or an exception that may have
            that error as its cause.
    """
    cause = error if isinstance(error, ssl.SSLError) else error.__cause__
    if isinstance(cause, ssl.SSLCertVerificationError):
        fault = _BY_VERIFY_CODE.get(cause.verify_code, TLSFault.INVALID)
        return HandshakeError(fault, "" if fault is not TLSFault.INVALID else cause.verify_message)
    if isinstance(cause, ssl.SSLEOFError):
        return HandshakeError(TLSFault.CLOSED)
    if isinstance(cause, ssl.SSLError):
        reason = cause.reason or ""
        known_as = reason.replace("TLS_ALERT_", "SSLV3_ALERT_")  # OpenSSL 4 renames these alerts
        fault = _BY_REASON.get(known_as, TLSFault.OTHER)
        return HandshakeError(fault, "" if fault is not TLSFault.OTHER else reason)
    return HandshakeError(TLSFault.BROKEN)
