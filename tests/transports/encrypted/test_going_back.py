"""Tests that a member that missed a key change cannot roll other members back to an old key."""

from contextlib import suppress

import pytest
import trio
import trio.testing

from tests.transports.encrypted_helpers import K1, K2, K3, rotated, sealing, switched
from trio_gossip_transports import Key, Keyring, MemoryNetwork
from trio_gossip_transports._encrypted.sealing.streams import (
    NewKeyringError,
    SealedStreamError,
    StreamSealer,
)
from trio_gossip_transports._keyring.keyring import FORMER_MAX

ID1, ID2, ID3 = (Key(each).id for each in (K1, K2, K3))


def dial(ours, theirs):
    """Run a handshake as a transport does, and return whether it succeeds with our current keys."""
    opener, acceptor = StreamSealer(ours, accepted=False), StreamSealer(theirs, accepted=True)
    for _ in range(3):
        data, opener.outgoing = opener.outgoing, b""
        with suppress(SealedStreamError):  # raised when it hands over its keys
            acceptor.feed_untrusted(data)
        data, acceptor.outgoing = acceptor.outgoing, b""
        try:
            opener.feed_untrusted(data)
        except NewKeyringError as error:
            ours.replace(error.keys)
            return False
    return opener.ready


@pytest.mark.parametrize("leaked", [True, False])
def test_a_member_still_using_the_old_key_does_not_roll_peers_back(leaked):
    """A member that has both keys but encrypts with the old key must not spread it as newer.

    The rollback would propagate, and a leaked old key would let the attacker back in.
    """
    behind = Keyring([K1, K2])
    one, other = (rotated(Keyring([K1]), leaked=leaked) for _ in range(2))
    assert dial(one, behind)
    assert one.list() == (Key(K2),)
    assert dial(other, one)
    assert other.list() == (Key(K2),)


def test_a_keyring_reloaded_from_disk_is_not_rolled_back(tmp_path):
    path = tmp_path / "keys"
    rotated(Keyring([K1], path=path), leaked=True)
    assert Key(K1).text not in path.read_text()
    again = Keyring.load(path)
    assert dial(again, Keyring([K1, K2]))
    assert again.list() == (Key(K2),)


def test_caught_up_members_and_members_without_the_old_key_are_not_rolled_back():
    behind, away = Keyring([K1, K2]), Keyring([K1])
    assert not dial(away, rotated(Keyring([K1])))
    newcomer = Keyring([K2])
    newcomer.forget(ID1)  # the effect of removing a leaked key that is not installed
    for ring in (away, newcomer):
        assert dial(ring, behind)
        assert ring.list() == (Key(K2),)


@pytest.mark.parametrize("leaked", [True, False])
def test_a_peer_that_missed_the_return_to_the_first_key_is_rejected(leaked):
    """A member that removed the first key must not move peers that use it to the second key.

    Otherwise, within seconds, the whole cluster would use a key that was removed as leaked.
    """
    behind, one = rotated(Keyring([K1])), Keyring([K1, K2])
    one.use(K2)
    one.use(K1)
    one.remove(K2, grace=0.0 if leaked else None)
    with pytest.raises(SealedStreamError, match="encrypts with a key that we no longer use"):
        dial(one, behind)
    assert one.list() == (Key(K1),)


def test_a_key_removed_before_use_is_accepted_in_a_later_handover():
    """A rotation is cancelled and then restarted while the member is offline."""
    away, there = Keyring([K1]), Keyring([K1])
    for ring in (away, there):
        ring.install(K2)
        ring.remove(K2, grace=None)
    there.install(K2)
    there.use(K2)
    assert not dial(away, there)
    assert away.list() == (Key(K2), Key(K1))


def test_a_key_is_a_former_one_until_it_is_installed_or_used_again():
    ring = rotated(Keyring([K1]), leaked=True)
    assert ring.snapshot.former == (ID1,)
    ring.install(K1)
    assert ring.snapshot.former == ()
    ring.use(K1)
    ring.replace([Key(K3), Key(K2)])
    assert ring.snapshot.former == (ID2, ID1)
    ring.replace([Key(K1), Key(K3)])
    assert ring.snapshot.former == (ID2, ID3)
    ring.install(K2)
    ring.remove(K2, grace=0.0)
    assert ring.snapshot.former == (ID3, ID2)


def test_the_ids_of_former_keys_are_bounded_and_the_oldest_are_forgotten(tmp_path):
    ring = Keyring([K1])
    ids = [number.to_bytes(4, "big") for number in range(FORMER_MAX + 3)]
    for key_id in (*ids, ID1):  # the last key is installed
        ring.forget(key_id)
    assert ring.snapshot.former == tuple(ids[3:])
    ring.save(tmp_path / "keys")
    assert Keyring.load(tmp_path / "keys").snapshot.former == tuple(ids[3:])


# -- attackers with a stolen key -------------------------------------------------------


def test_an_open_stream_fails_once_its_key_is_removed_as_leaked():
    """An open stream must stop working when its key is removed as leaked.

    Otherwise an attacker could use the stream to install a key and obtain the new key.
    """
    ring = Keyring([K1])
    thief, member = StreamSealer(Keyring([K1]), accepted=False), StreamSealer(ring, accepted=True)
    member.feed_untrusted(thief.outgoing)
    thief.feed_untrusted(member.outgoing)
    assert member.feed_untrusted(thief.seal(b"before")) == b"before"
    rotated(ring, leaked=True)
    late = thief.seal(b"after")
    with pytest.raises(SealedStreamError, match="has a stream whose key was removed"):
        member.feed_untrusted(late)


async def test_a_key_handover_delayed_until_after_a_rotation_is_ignored(autojump_clock):
    """Delaying a handshake until the old key is removed must not let its holder plant keys."""
    network, ring = MemoryNetwork(), Keyring([K1])
    one, other = sealing(network, "a", ring=ring), network.transport("b")
    served = []

    async def hold_back():
        sealer = StreamSealer(switched(K1, K3), accepted=True)
        stream, _ = await other.accept_stream()
        async with stream:
            while True:
                try:
                    sealer.feed_untrusted(bytes(await stream.receive_some()))
                except SealedStreamError:  # it hands over its keys
                    break
                await stream.send_all(sealer.outgoing)
                sealer.outgoing = b""
            rotated(ring, leaked=True)
            await stream.send_all(sealer.outgoing)
        stream, _ = await other.accept_stream()
        served.append((await stream.receive_some())[1:5] == ID2)
        await trio.aclose_forcefully(stream)

    async with one, other, trio.open_nursery() as nursery:
        nursery.start_soon(hold_back)
        with pytest.raises(OSError, match="closed during the handshake"):
            await one.open_stream(other.local_address)
    assert served == [True], "the second dial must use the current key"
    assert ring.list() == (Key(K2),)
