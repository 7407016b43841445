"""The manual's procedures for rotating keys work between real processes of two releases."""

from contextlib import ExitStack

import pytest

from tests.compatibility.test_features_of_two_versions import member
from tests.compatibility.versions import unpack
from tests.project.files import ROOT
from tests.tiers import first_in_ci
from trio_gossip_transports import Key, Keyring

pytestmark = [pytest.mark.sockets, pytest.mark.long]

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)

in_each_direction = pytest.mark.parametrize(
    "names", first_in_ci(1, [("new", "old"), ("old", "new")]), ids="-".join
)


@pytest.fixture(scope="module")
def codes(tmp_path_factory):
    return {"old": unpack(tmp_path_factory.mktemp("old")), "new": ROOT}


@pytest.fixture
def start(codes, tmp_path):
    """Provide a function that starts a member with a key file, under a name of its version."""

    def start(name, keyring, seed=None):
        path = tmp_path / f"{name}.keys"
        keyring.save(path)
        seeds = [] if seed is None else [seed("address")]
        code = codes[name.partition("-")[0]]
        return stack.enter_context(member(name, code, keyring=path, join=seeds))

    with ExitStack() as stack:
        yield start


def meet(members):
    for name, each in members.items():
        for other in members.keys() - {name}:
            each("meet", other)


@in_each_direction
def test_an_absent_member_fetches_the_new_key_until_the_grace_period_is_ended(start, names):
    operator, peer = names
    members = {operator: start(operator, Keyring([OLD]))}
    members[peer] = start(peer, Keyring([OLD]), members[operator])
    meet(members)
    for step, key in [("install", NEW), ("use", NEW), ("use", OLD), ("use", NEW)]:
        members[operator]("change_keys", step, key.text, {})
    members[operator]("change_keys", "remove", OLD.text, {"leaked": False})
    members[f"{operator}-2"] = start(f"{operator}-2", Keyring([OLD]), members[peer])
    meet(members)
    members[peer]("change_keys", "remove", OLD.text, {"leaked": True})
    assert members[operator]("list_keys") == {name: [NEW.fingerprint] for name in members}


@in_each_direction
def test_a_member_that_was_stopped_after_the_switch_drops_the_removed_key(start, names):
    returning, peer = names
    keyring = Keyring([OLD, NEW])
    keyring.use(NEW)
    after_removal = Keyring([OLD, NEW])
    after_removal.use(NEW)
    after_removal.remove(OLD)
    returned = start(returning, keyring, start(peer, after_removal))
    returned("meet", peer)
    returned("wait_for_one_key")
    assert returned("list_keys") == {name: [NEW.fingerprint] for name in names}


@in_each_direction
def test_a_removal_is_passed_on_by_a_member_with_a_new_key_file(start, codes, tmp_path, names):
    returning, remover = names
    keyring = Keyring([OLD, NEW])
    keyring.use(NEW)
    keyring.save(tmp_path / "remover.keys")
    with member(remover, codes[remover], keyring=tmp_path / "remover.keys") as peer:
        peer("change_keys", "remove", OLD.text, {"leaked": True})
        heir = start("new-heir", Keyring([NEW]), peer)
        heir("meet", remover)
        heir("list_keys")  # a later request than the one for the removals
    start(returning, keyring, heir)("wait_for_one_key")


@pytest.mark.parametrize(
    "keys",
    [
        pytest.param({"old": [OLD], "new": [OLD, NEW]}, id="first", marks=pytest.mark.slow),
        pytest.param({"new": [OLD, NEW], "old": [NEW, OLD]}, id="second", marks=pytest.mark.slow),
        pytest.param({"new": [NEW, OLD], "old": [NEW]}, id="third"),
    ],
)
def test_in_each_of_three_rolling_restarts_both_versions_keep_their_keys(start, keys):
    earlier, later = keys
    members = {earlier: start(earlier, Keyring(keys[earlier]))}
    members[later] = start(later, Keyring(keys[later]), members[earlier])
    meet(members)
    expected = {name: [key.fingerprint for key in keys[name]] for name in keys}
    assert members[earlier]("list_keys") == expected
