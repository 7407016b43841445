"""The options that the seed ``lan+broadcast`` needs. They are checked before a socket opens."""

import pytest

from trio_gossip import ConfigError, open_member
from trio_gossip_transports import Keyring

pytestmark = pytest.mark.sockets

KEYS = Keyring([bytes(range(32))])


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"cluster": "shop"}, "needs a keyring"),
        ({"cluster": "shop", "plain": True}, "needs a keyring"),
        ({"cluster": "shop", "keyring": KEYS, "accept_plain": True}, "no plain traffic"),
        ({"keyring": KEYS}, "needs a cluster name"),
        ({"keyring": KEYS, "wire": "memberlist"}, "needs the native protocol"),
        ({"cluster": "shop", "keyring": KEYS, "bind": "[::1]"}, "needs IPv4"),
    ],
)
async def test_the_start_fails_without_them(options, reason):
    with pytest.raises(ConfigError, match=reason):
        async with open_member("a", join="lan+broadcast", **{"bind": "127.0.0.1", **options}):
            pass
