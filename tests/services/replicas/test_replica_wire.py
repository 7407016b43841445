"""The payloads and names of replicas, which other versions rely on."""

import pytest

from trio_gossip import LocalProtocolError
from trio_gossip.services._replicas import wire
from trio_gossip.services._topics.subscriber import check_topic


def test_the_bytes_are_those_of_the_manual():
    assert b"".join(map(wire.encode, wire.Verb)) == b"?g<=o>rh"
    assert b"".join(map(wire.encode, wire.Status)) == b"-lhds!u"
    assert wire.digest_of(b"").hex().startswith("e3b0c44298fc1c14")
    assert wire.encode_failure(ValueError("a: b")) == b"!ValueError: a: b"
    assert wire.decode_failure(b"ValueError: a: b") == ("ValueError", "a: b")


@pytest.mark.parametrize("payload", [b"", b"Z", b"\xffbody"])
def test_an_unknown_first_byte_is_no_error(payload):
    assert wire.decode_request(payload) == wire.decode_response(payload) == (None, b"")


def test_a_long_error_is_cut_even_within_a_character():
    response = wire.encode_failure(OSError("\ud800" + "é" * 1000))
    assert len(response) == 501
    assert wire.decode_failure(response[1:])[0] == "OSError"


def test_the_longest_name_fits_its_topics():
    name = "x" * wire.REPLICA_NAME_BYTES_MAX
    wire.check_replica_name(name)
    check_topic(wire.announcement_topic(name))


@pytest.mark.parametrize("name", ["", "a\n", "\ud800", "é" * 116, None, 5, b"name"])
def test_a_bad_name_is_refused(name):
    with pytest.raises(LocalProtocolError if isinstance(name, str) else TypeError, match="name"):
        wire.check_replica_name(name)
