"""The handover of keys between the handshake of an older version and the current one."""

import runpy

import pytest

from tests.compatibility.versions import unpack
from tests.transports.encrypted_helpers import K1, K2, rotated, switched
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._encrypted.sealing import streams

PATH = "transports/trio_gossip_transports/_encrypted/sealing/streams.py"


@pytest.fixture(scope="module")
def versions(tmp_path_factory):
    old = unpack("0.5", tmp_path_factory.mktemp("old"), [PATH]) / PATH
    return {"old": runpy.run_path(str(old)), "new": vars(streams)}


@pytest.mark.parametrize(
    ("dials", "accepts", "theirs", "adopted"),
    [
        ("new", "old", lambda: Keyring([K2, K1]), ()),
        ("old", "new", lambda: Keyring([K2, K1]), ()),
        ("new", "old", switched, ()),  # the older build cannot show that it has rotated
        ("old", "new", switched, (K2, K1)),
        ("new", "old", lambda: rotated(Keyring([K1])), (K2,)),
        ("old", "new", lambda: rotated(Keyring([K1])), (K2,)),
    ],
)
def test_keys_are_adopted_only_after_a_rotation(versions, dials, accepts, theirs, adopted):
    opener = versions[dials]["StreamSealer"](Keyring([K1]), accepted=False)
    acceptor = versions[accepts]["StreamSealer"](theirs(), accepted=True)

    def send(source, target):
        data, source.outgoing = source.outgoing, b""
        target.feed_untrusted(data)

    send(opener, acceptor)
    send(acceptor, opener)
    with pytest.raises(versions[accepts]["SealedStreamError"]):
        send(opener, acceptor)
    with pytest.raises(versions[dials]["SealedStreamError"]) as caught:
        send(acceptor, opener)
    assert getattr(caught.value, "keys", ()) == tuple(map(Key, adopted))
