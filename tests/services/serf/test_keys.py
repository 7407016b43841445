"""Serf's key management queries, from Serf agents and from ``cluster.keys``."""

import base64

import msgpack
import pytest

from tests.services.serf.messages import message
from tests.services.serf.queries import NAMES, World, query
from trio_gossip import KeyChangeError, LocalProtocolError
from trio_gossip.services._keys.service import KeyCommand
from trio_gossip.services._keys.wire import KeyOperation
from trio_gossip.services._serf import queries
from trio_gossip.services._serf.keys import SerfKeys
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._keyring.store import KeyringStore

OLD, NEW = Key(b"o" * 32), Key(b"n" * 32)
LIST, INSTALL = KeyOperation.LIST, KeyOperation.INSTALL
USE, REMOVE = KeyOperation.USE, KeyOperation.REMOVE


class KeyWorld(World):
    def __init__(self):
        super().__init__()
        self.faults = dict.fromkeys(NAMES, "")
        self.rings = {name: Keyring([OLD]) for name in NAMES}
        self.keys = {}
        for name, ring in self.rings.items():
            store = KeyringStore(ring, lambda name=name: self.faults[name])
            self.keys[name] = SerfKeys(self.services[name], store)
            self.keys[name].attach(self.hosts[name])

    def call(self, operation, key=b""):
        token = len(self.results)
        self.keys[NAMES[0]].call(KeyCommand(operation, key), token)
        self.settle()
        return self.results.get(token)

    def expire(self):
        self.now += 5
        self.services[NAMES[0]].handle_timeout()
        self.settle()

    def query_keys(self, operation, key=None):
        """Send an agent's key query to the first member, and return the response."""
        host = self.hosts[NAMES[0]]
        payload = b"" if key is None else message(7, Key=key.secret)
        number = host.rng.getrandbits(31)
        request = query(Flags=2, ID=number, Name=f"_serf_{operation}", Payload=payload)
        self.services[NAMES[0]].news_untrusted(request, NAMES[1])
        ((_, data),) = host.sent
        host.sent.clear()
        response = msgpack.unpackb(data[1:], raw=True)[b"Payload"]
        assert response[0] == 8
        return msgpack.unpackb(response[1:])


@pytest.fixture
def world():
    return KeyWorld()


def test_an_agent_can_install_use_and_remove_keys(world):
    ring = world.rings[NAMES[0]]
    response = world.query_keys("install-key", NEW)
    assert response.pop("Message").startswith("not saved")
    assert response == {"Result": True}
    assert ring.list() == (OLD, NEW)
    assert world.query_keys("use-key", NEW)["Result"]
    assert world.query_keys("remove-key", OLD)["Result"]
    assert ring.list() == (NEW,)


def test_a_rejected_key_change_reports_the_reason_to_the_agent(world):
    assert world.query_keys("remove-key", OLD)["Message"].startswith(
        "the primary key cannot be removed"
    )
    assert not world.query_keys("use-key", NEW)["Result"]
    world.faults[NAMES[0]] = "it takes what is not sealed"
    assert world.query_keys("install-key", NEW) == {
        "Message": "it takes what is not sealed",
        "Result": False,
    }
    world.faults[NAMES[0]] = ""
    assert not world.query_keys("install-key", None)["Result"]
    assert world.rings[NAMES[0]].list() == (OLD,)


def test_a_member_that_sends_plaintext_refuses_to_list_keys(world):
    world.faults[NAMES[0]] = "it sends in plain"
    assert world.query_keys("list-keys") == {"Message": "it sends in plain", "Result": False}


def test_a_member_without_a_keyring_responds_with_an_error(world):
    bare = SerfKeys(world.services[NAMES[0]], None)
    bare.attach(world.hosts[NAMES[0]])
    assert world.query_keys("install-key", NEW)["Message"] == "this member has no keyring"


def test_list_keys_responds_in_the_format_of_serf(world):
    host = world.hosts[NAMES[0]]
    request = query(Flags=2, Name="_serf_list-keys")
    world.services[NAMES[0]].news_untrusted(request, NAMES[1])
    response = msgpack.unpackb(host.sent[0][1][1:], raw=True)[b"Payload"]
    key = base64.b64encode(OLD.secret).decode()
    expected = {"Keys": [key], "Message": "", "PrimaryKey": key, "Result": True}
    assert msgpack.unpackb(response[1:]) == expected


def test_all_members_change_their_keys(world):
    for operation, key in ((INSTALL, NEW.secret), (USE, NEW.id), (REMOVE, OLD.id)):
        report, error = world.call(operation, key)
        assert error is None
        assert not report.failed
    assert [ring.list() for ring in world.rings.values()] == [(NEW,)] * 4
    report, _ = world.call(LIST)
    assert {response.primary for response in report.answers.values()} == {NEW.id.hex()}


def test_a_lone_member_changes_its_keys(world):
    for name in NAMES[1:]:
        del world.services[name]
    changes = ((INSTALL, NEW.secret), (USE, NEW.id), (REMOVE, OLD.id))
    for token, (operation, key) in enumerate(changes):
        world.keys[NAMES[0]].call(KeyCommand(operation, key), token)
        _, error = world.results[token]
        assert error is None
    assert world.rings[NAMES[0]].list() == (NEW,)


def test_a_key_change_whose_listing_cannot_be_sent_does_not_block_the_next(world, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(queries, "QUERIES_MAX", 0)
        with pytest.raises(LocalProtocolError, match="pending"):
            world.call(INSTALL, NEW.secret)
    _, error = world.call(INSTALL, NEW.secret)
    assert error is None


def test_use_is_refused_if_one_member_lacks_the_key(world):
    for name in NAMES[:3]:
        world.rings[name].install(NEW)
    _, error = world.call(USE, NEW.id)
    assert type(error) is KeyChangeError
    assert error.refused
    assert error.report.failed == (NAMES[3],)
    assert {ring.list()[0] for ring in world.rings.values()} == {OLD}


def test_a_key_change_is_refused_if_a_member_does_not_respond(world):
    world.services[NAMES[3]].news_untrusted = lambda *_: None
    assert world.call(INSTALL, NEW.secret) is None
    assert world.hosts[NAMES[0]].deadline == world.now + 5
    world.expire()
    _, error = world.results[0]
    assert error.refused
    assert "did not answer" in str(error)
    assert {ring.list() for ring in world.rings.values()} == {(OLD,)}


def test_an_abandoned_key_change_leaves_all_keyrings_unchanged(world):
    keys = world.keys[NAMES[0]]
    keys.call(KeyCommand(INSTALL, NEW.secret), 1)
    with pytest.raises(LocalProtocolError, match="already"):
        keys.call(KeyCommand(INSTALL, NEW.secret), 2)
    keys.abandon(1)
    world.settle()
    assert {ring.list() for ring in world.rings.values()} == {(OLD,)}


def test_using_a_key_that_is_not_installed_locally_raises(world):
    with pytest.raises(LocalProtocolError, match="not installed on this member"):
        world.call(USE, NEW.id)


@pytest.mark.parametrize(
    "response",
    [b"", b"\x08\xc1", message(8, Result=True, Keys=[1]), message(8, Result=True, Keys=3)],
)
def test_a_malformed_response_fails_only_its_sender(world, response):
    world.services[NAMES[3]].queries.internal["list-keys"] = lambda _: response
    report, _ = world.call(LIST)
    assert report.failed == (NAMES[3],)


def test_a_report_names_the_members_that_did_not_save_a_change(world, tmp_path):
    saves, fails, *others = NAMES
    world.rings[saves].path, world.rings[fails].path = tmp_path / "keys", tmp_path / "no" / "keys"
    answers = world.call(INSTALL, NEW.secret)[0].answers
    assert not answers[saves].warning
    assert all(answers[name].warning.startswith("not saved") for name in (fails, *others))
