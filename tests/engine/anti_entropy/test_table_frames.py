"""The last frame of a table, in which the services' state and the features follow the lives."""

import pytest

from tests.engine.bench import CODEC, address_of
from trio_gossip import Member, MemberState
from trio_gossip.codec.messages import SyncOpen
from trio_gossip.engine._anti_entropy import tables


def received(member, state):
    """Send a table of one member through the codec, and return the decoded frames."""
    opening = SyncOpen(member.name, member.address, joining=False)
    sender = tables.TableSender(opening, [member], chunk=1, cluster=b"", state=state)
    data = b"".join(map(CODEC.encode_frame, sender.next_frames()))
    return CODEC.stream_decoder(accepted=True).feed_untrusted(data)


@pytest.mark.parametrize("size", [0, 8, 16])
def test_state_of_any_size_leaves_the_features_readable(size):
    member = Member("a", address_of("a"), MemberState.ALIVE, 1, life=7, features=5)
    _, chunk, end = received(member, b"s" * size)
    reader = tables.TableReader(1)
    reader.add(chunk)
    assert reader.is_complete(end)
    assert reader.find("a").features == 5


@pytest.mark.parametrize(("limit", "appended"), [(16, b"services"), (8, b"")])
def test_the_state_never_makes_the_lives_longer_than_a_peer_accepts(limit, appended, monkeypatch):
    monkeypatch.setattr(tables, "LIVES_BYTES_MAX", limit)
    member = Member("a", address_of("a"), MemberState.ALIVE, 1, life=7)
    *_, end = received(member, b"services")
    assert end.lives == member.life.to_bytes(8, "big") + appended
