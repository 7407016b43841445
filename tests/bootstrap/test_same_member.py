"""Repeated calls of ``start_member`` return one member if they ask for the same one."""

import pytest

from trio_gossip import Key, Keyring, start_member

pytestmark = pytest.mark.sockets

QUICK = {"bind": "127.0.0.1:0", "profile": "local", "leave_linger": 0.0}
OLD, NEW = Key.generate(), Key.generate()


def test_equal_keys_return_the_same_member_before_and_after_a_rotation():
    running = Keyring([OLD])
    with start_member("a", keyring=running, **QUICK) as first:
        with start_member("a", keyring=Keyring([OLD.text]), **QUICK) as again:
            assert again is first
        running.install(NEW)
        running.use(NEW)
        for keyring in (running, Keyring([OLD]), Keyring([NEW, OLD])):
            with start_member("a", keyring=keyring, **QUICK) as again:
                assert again is first


@pytest.mark.long
@pytest.mark.parametrize(
    "other", [Keyring([NEW]), Keyring([NEW, OLD]), Keyring([OLD, NEW], grace=0.0), None]
)
def test_other_keys_restart_the_member(other):
    with (
        start_member("a", keyring=Keyring([OLD, NEW]), **QUICK) as first,
        start_member("a", keyring=other, **QUICK) as second,
    ):
        assert first.is_running is False
        assert second.is_running is True
