"""The shared value types: members, states, versions and names."""

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.codec import strategies
from trio_gossip._model.addresses import Address
from trio_gossip._model.members import (
    INCARNATION_JUMP_MAX,
    INCARNATION_MAX,
    META_BYTES_MAX,
    NAME_BYTES_MAX,
    VERSIONS_DEFAULT,
    Member,
    MemberState,
    Versions,
    name_error,
)
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native import fields

MEMBER = Member("a", Address("10.0.0.1", 7946), MemberState.ALIVE, 1)


def test_only_alive_and_suspect_states_are_active():
    assert list(MemberState) == ["alive", "suspect", "failed", "left"]
    for state, active in zip(MemberState, (True, True, False, False), strict=True):
        assert state.is_active is active
        assert attrs.evolve(MEMBER, state=state).is_active is active


def test_a_member_is_an_immutable_hashable_value():
    with pytest.raises(attrs.exceptions.FrozenInstanceError):
        MEMBER.incarnation = 2
    assert {MEMBER, attrs.evolve(MEMBER)} == {MEMBER}
    assert attrs.evolve(MEMBER, incarnation=2) != MEMBER


def test_a_member_has_no_dict_so_that_thousands_fit_in_memory():
    assert not hasattr(MEMBER, "__dict__")
    assert not hasattr(Versions(), "__dict__")


def test_version_bytes_are_in_the_order_of_memberlist():
    assert Versions(1, 5, 2, 3, 9, 4).pack() == bytes((1, 5, 2, 3, 9, 4))
    assert VERSIONS_DEFAULT == bytes((1, 1, 1, 0, 0, 0)) == MEMBER.versions


def test_limits_are_those_of_memberlist():
    assert (NAME_BYTES_MAX, META_BYTES_MAX) == (255, 512)


def test_incarnation_limits_leave_headroom_for_refutation():
    # A refutation is one above an accepted accusation, and both must remain plausible.
    assert INCARNATION_JUMP_MAX > 2**32, "Unix time must fit for another eighty years"
    assert INCARNATION_MAX + INCARNATION_JUMP_MAX < 2**63


@pytest.mark.parametrize(
    ("name", "fault"),
    [
        ("", "is empty"),
        ("n" * 256, "is longer than 255 bytes"),
        ("\u00e9" * 128, "is longer than 255 bytes"),
        ("\x00", "has a control or unprintable character"),
        ("a\tb", "has a control or unprintable character"),
        ("a\n", "has a control or unprintable character"),
        ("\x1b[31m", "has a control or unprintable character"),
        ("\u202e", "has a control or unprintable character"),
        ("\u00a0", "has a control or unprintable character"),
        ("\ud800", "is not valid Unicode"),
    ],
    ids=ascii,
)
def test_name_error_describes_why_a_name_is_invalid(name, fault):
    assert name_error(name) == fault


@pytest.mark.long
@given(strategies.names | st.text(max_size=300))
def test_local_name_validation_agrees_with_the_decoder(name):
    # Text with a lone surrogate never reaches the field check, because its CBOR is rejected.
    try:
        accepted = fields.name(name) == name
    except (DecodeError, UnicodeEncodeError):
        accepted = False
    assert accepted == (name_error(name) is None)
