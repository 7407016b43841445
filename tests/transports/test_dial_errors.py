"""Tests of classifying a dial failure from the exception of the system or the transport."""

import errno
import socket
import ssl

import pytest
import trio

from trio_gossip._model.failures import DialFailure
from trio_gossip.transport import DialError, classify_dial_error


def broken(cause):
    error = trio.BrokenResourceError()
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("error", "failure"),
    [
        (ConnectionRefusedError(errno.ECONNREFUSED, "refused"), DialFailure.REFUSED),
        (OSError(errno.ECONNRESET, "reset"), DialFailure.RESET),
        (OSError(errno.ETIMEDOUT, "timed out"), DialFailure.TIMED_OUT),
        (OSError(errno.EHOSTUNREACH, "no route"), DialFailure.UNREACHABLE),
        (OSError(errno.ECONNABORTED, "aborted"), DialFailure.RESET),
        (OSError(errno.ENETUNREACH, "no network"), DialFailure.UNREACHABLE),
        (OSError(errno.EHOSTDOWN, "host down"), DialFailure.UNREACHABLE),
        (OSError(errno.ENETDOWN, "network down"), DialFailure.UNREACHABLE),
        (OSError(errno.EMFILE, "too many files"), DialFailure.OTHER),
        (OSError("no number"), DialFailure.OTHER),
        (socket.gaierror(-2, "unknown"), DialFailure.UNREACHABLE),
        (trio.TooSlowError(), DialFailure.TIMED_OUT),
        (broken(None), DialFailure.RESET),
        (broken(OSError(errno.EPIPE, "pipe")), DialFailure.RESET),
        (broken(OSError(errno.ETIMEDOUT, "late")), DialFailure.TIMED_OUT),
        (broken(EOFError()), DialFailure.ENDED),
        (broken(ssl.SSLEOFError()), DialFailure.ENDED),
        (broken(ValueError()), DialFailure.RESET),
        (DialError(DialFailure.HANDSHAKE, "wrong certificate"), DialFailure.HANDSHAKE),
        (KeyError("x"), DialFailure.OTHER),
    ],
    ids=repr,
)
def test_each_exception_maps_to_its_dial_failure(error, failure):
    assert classify_dial_error(error) is failure


def test_dial_error_is_an_os_error_that_includes_its_message():
    error = DialError(DialFailure.HANDSHAKE, "wrong certificate")
    assert isinstance(error, OSError)
    assert "wrong certificate" in str(error)
