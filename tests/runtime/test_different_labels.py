"""A join that fails because the labels differ names that cause."""

from __future__ import annotations

import pytest

from trio_gossip import JoinError
from trio_gossip.testing import GossipNetwork
from trio_gossip_transports import Key, Keyring


@pytest.mark.long
@pytest.mark.parametrize("wire", ["native", "memberlist"])
@pytest.mark.parametrize("has_keys", [False, True])
@pytest.mark.parametrize(("ours", "theirs"), [("x", "y"), ("x", ""), ("", "y")])
def test_the_error_names_the_labels(wire, has_keys, ours, theirs):
    network = GossipNetwork(1)
    keyring = Keyring([Key.generate()]) if has_keys else None

    async def main():
        async with (
            network.cluster("a", wire=wire, keyring=keyring, label=theirs) as seed,
            network.cluster("b", wire=wire, keyring=keyring, label=ours) as joiner,
        ):
            with pytest.raises(JoinError, match=r"different label|labels differ"):
                await joiner.join([str(seed.local.address)])

    network.run(main)


def test_a_wrong_key_in_memberlists_format_counts_as_a_reset():
    """A failed handshake would hold the readiness of a native member that uses this format."""
    network = GossipNetwork(1)

    async def main():
        async with (
            network.cluster("a", wire="memberlist", keyring=Keyring([Key.generate()])) as seed,
            network.cluster("b", wire="memberlist", keyring=Keyring([Key.generate()])) as joiner,
        ):
            with pytest.raises(JoinError, match=r"reset \(.* not on our keyring"):
                await joiner.join([str(seed.local.address)])

    network.run(main)
