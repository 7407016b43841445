"""A member that was stopped between ``use`` and ``remove`` drops the old key when it returns."""

import pytest

from trio_gossip import JoinError, Key, Keyring

pytestmark = pytest.mark.long

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)


def after_use():
    keyring = Keyring([OLD, NEW])
    keyring.use(NEW)
    return keyring


async def keys_of(member):
    report = await member.keys.list()
    return report.answers[member.local.name].keys


@pytest.mark.parametrize("is_seed", [False, True])
async def test_a_key_that_was_removed_meanwhile_admits_nobody(gossip_network, is_seed):
    async with (
        gossip_network.cluster("a", keyring=Keyring([NEW])) as a,
        gossip_network.cluster("b", keyring=after_use()) as b,
    ):
        joiner, seed = (a, b) if is_seed else (b, a)
        await joiner.join([seed.local.address])
        await gossip_network.run_for(1)
        assert await keys_of(b) == (NEW.fingerprint,)
        with pytest.raises(JoinError, match="key"):
            async with gossip_network.cluster("c", join="b", keyring=Keyring([OLD])):
                pass


@pytest.mark.parametrize(
    ("own", "peers"),
    [
        pytest.param(after_use, [NEW, OLD], id="not removed yet"),
        pytest.param(lambda: Keyring([OLD, NEW]), [OLD], id="still being installed"),
    ],
)
async def test_any_other_spare_key_is_kept(gossip_network, own, peers):
    async with (
        gossip_network.cluster("a", keyring=Keyring(peers)),
        gossip_network.cluster("b", join="a", keyring=own()) as b,
    ):
        await gossip_network.run_for(1)
        assert len(await keys_of(b)) == 2
