"""Alerts are recognized under the names of OpenSSL 3 and of OpenSSL 4."""

import ssl

import pytest

from trio_gossip_transports._tls.errors import TLSFault, handshake_error


@pytest.mark.parametrize("prefix", ["SSLV3", "TLS"])
def test_an_alert_is_recognized_under_either_name(prefix):
    error = ssl.SSLError()
    error.reason = f"{prefix}_ALERT_CERTIFICATE_EXPIRED"
    assert handshake_error(error).fault is TLSFault.REFUSED_EXPIRED
