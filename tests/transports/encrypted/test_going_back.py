"""Nobody takes a member back to a key that it has left behind: who offers it was away itself."""

from contextlib import suppress

import pytest
import trio
import trio.testing

from tests.transports.encrypted_helpers import K1, K2, K3, rotated, sealing
from trio_gossip_transports import Key, Keyring, MemoryNetwork
from trio_gossip_transports._encrypted.sealing.streams import (
    NewKeyringError,
    SealedStreamError,
    StreamSealer,
)
from trio_gossip_transports._keyring.keyring import FORMER_MAX

ID1, ID2, ID3 = (Key(each).id for each in (K1, K2, K3))


def dial(ours, theirs):
    """Shake hands as a transport does. True if the stream came to be with the keys that we have."""
    opener, acceptor = StreamSealer(ours, accepted=False), StreamSealer(theirs, accepted=True)
    for _ in range(3):
        data, opener.outgoing = opener.outgoing, b""
        with suppress(SealedStreamError):  # when it gives its keys
            acceptor.feed_untrusted(data)
        data, acceptor.outgoing = acceptor.outgoing, b""
        try:
            opener.feed_untrusted(data)
        except NewKeyringError as error:
            ours.replace(error.keys)
            return False
    return opener.ready


@pytest.mark.parametrize("leaked", [True, False])
def test_a_member_that_missed_the_use_of_the_new_key_took_the_others_back_to_the_old_one(leaked):
    """It had both keys, sealed with the old one, and called that the newer one. With a leaked key
    each that was taken back took others with it, and the thief was in again.
    """
    behind = Keyring([K1, K2])
    one, other = (rotated(Keyring([K1]), leaked=leaked) for _ in range(2))
    assert dial(one, behind)
    assert one.list() == (Key(K2),)
    assert dial(other, one)
    assert other.list() == (Key(K2),)


def test_also_a_member_that_had_restarted_since_was_taken_back(tmp_path):
    path = tmp_path / "keys"
    rotated(Keyring([K1], path=path), leaked=True)
    assert Key(K1).text not in path.read_text()
    again = Keyring.load(path)
    assert dial(again, Keyring([K1, K2]))
    assert again.list() == (Key(K2),)


def test_also_a_member_that_was_brought_up_and_one_that_never_had_the_key_were_taken_back():
    behind, away = Keyring([K1, K2]), Keyring([K1])
    assert not dial(away, rotated(Keyring([K1])))
    newcomer = Keyring([K2])
    newcomer.forget(ID1)  # what a removal as leaked does where the key is not
    for ring in (away, newcomer):
        assert dial(ring, behind)
        assert ring.list() == (Key(K2),)


@pytest.mark.parametrize("leaked", [True, False])
def test_a_member_that_missed_the_return_to_the_first_key_took_the_others_to_the_second_one(leaked):
    """It had removed the first key, and so it gave the second one to all that came with the first:
    within seconds the whole cluster sealed with a key that had been removed as leaked.
    """
    behind, one = rotated(Keyring([K1])), Keyring([K1, K2])
    one.use(K2)
    one.use(K1)
    one.remove(K2, grace=0.0 if leaked else None)
    with pytest.raises(SealedStreamError, match="encrypts with a key that we no longer use"):
        dial(one, behind)
    assert one.list() == (Key(K1),)


def test_a_key_that_was_never_used_and_was_removed_is_given_when_it_is_there_again():
    """A rotation was called off, then begun anew while the member was away."""
    away, there = Keyring([K1]), Keyring([K1])
    for ring in (away, there):
        ring.install(K2)
        ring.remove(K2)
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
    for key_id in (*ids, ID1):  # the last one is here
        ring.forget(key_id)
    assert ring.snapshot.former == tuple(ids[3:])
    ring.save(tmp_path / "keys")
    assert Keyring.load(tmp_path / "keys").snapshot.former == tuple(ids[3:])


# -- thieves ----------------------------------------------------------------------------


def test_a_stream_of_before_let_a_thief_go_on_after_its_key_was_removed_as_leaked():
    """It installed a key of its own on it, and was given the new one."""
    ring = Keyring([K1])
    thief, member = StreamSealer(Keyring([K1]), accepted=False), StreamSealer(ring, accepted=True)
    member.feed_untrusted(thief.outgoing)
    thief.feed_untrusted(member.outgoing)
    assert member.feed_untrusted(thief.seal(b"before")) == b"before"
    rotated(ring, leaked=True)
    late = thief.seal(b"after")
    with pytest.raises(SealedStreamError, match="removed without a grace period"):
        member.feed_untrusted(late)


async def test_keys_that_were_held_back_until_the_ring_had_changed_were_taken_over(autojump_clock):
    """A holder of the old key that delayed its answer to a dial until the key was removed gave the
    member any keys it liked.
    """
    network, ring = MemoryNetwork(), Keyring([K1])
    one, other = sealing(network, "a", ring=ring), network.transport("b")
    served = []

    async def hold_back():
        sealer = StreamSealer(Keyring([K3, K1]), accepted=True)
        stream, _ = await other.accept_stream()
        async with stream:
            while True:
                try:
                    sealer.feed_untrusted(bytes(await stream.receive_some()))
                except SealedStreamError:  # it gives its keys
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
    assert served == [True], "it dials again, with the key of now"
    assert ring.list() == (Key(K2),)
