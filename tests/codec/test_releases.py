"""The version that a member's capabilities indicate."""

import pytest

from tests.compatibility.versions import current_version
from trio_gossip import Address, Member, MemberState
from trio_gossip.codec import _services
from trio_gossip.codec._services import FEATURES_SHIFT, RELEASES, release_of


@pytest.mark.parametrize(
    ("bits", "life", "expected"),
    [
        (0, 0, "0.1 to 0.3"),
        (0, 1, "0.2 or 0.3"),
        (0xF0, 1, "0.4"),
        (0x1F0, 1, "0.5"),
        (0x1DF0, 1, "0.6"),
        (0xBDF0, 1, "0.7"),
        (0x1BDF0, 1, "0.8"),
        (0x3BDF0, 1, "0.9"),
        (0x7BDF0, 1, "0.10"),
        (0xFBDF0, 1, "0.11"),
        (0x1FBDF0, 1, "0.12"),
        (0x3FBDF0, 1, "0.13"),
        (0x7FBDF0, 1, "0.14"),
        (0xFFBDF0, 1, "0.15"),
        (0x1FFBDF0, 1, "0.16"),
        (0x3FFBDF0, 1, "0.17"),
        (0x7FFBDF0, 1, "0.18"),
        (RELEASES[0][1] << 1, 1, f"after {RELEASES[0][0]}"),
    ],
)
def test_capabilities_indicate_the_version(bits, life, expected):
    features, low = divmod(bits, 1 << FEATURES_SHIFT)
    fields = (
        "a",
        Address("127.0.0.1", 1),
        MemberState.ALIVE,
        1,
        b"",
        bytes([1, 1 | low, 1, 0, 0, 0]),
    )
    member = Member(*fields, life=life, features=features)
    assert release_of(member, "native") == expected
    assert release_of(member, "memberlist") is None


def test_this_version_has_the_highest_capability():
    highest = max(bit for name, bit in vars(_services).items() if name.endswith("_CAPABILITY"))
    assert RELEASES[0] == (current_version(), highest)
