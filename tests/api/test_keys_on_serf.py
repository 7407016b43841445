"""The keys of a member on Serf's wire protocol, in virtual time."""

from trio_gossip_transports import Key, Keyring

OLD, NEW = Key(bytes([1]) * 32), Key(bytes([2]) * 32)


async def test_a_member_with_a_keyring_starts_and_changes_its_keys(gossip_network):
    async with gossip_network.cluster("10.0.0.1", wire="serf", keyring=Keyring([OLD])) as member:
        report = await member.keys.install(NEW)
        assert (list(report.answers), report.failed) == (["10.0.0.1"], ())
