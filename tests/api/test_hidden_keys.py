"""Errors, log lines and reprs name an expiring map, and never its keys, which may be secrets."""

import asyncio
import copy
import pickle
from functools import partial

import attrs
import pytest

from trio_gossip import (
    LocalProtocolError,
    SharedValue,
    StateChange,
    StateItem,
    open_member,
    start_member,
)

SECRET = "q7Zr-q7Zr"
SESSION = SharedValue("{id}", int)
NOT_JSON = b"{"
NOT_TEXT = b"\xff"
TOO_DEEP = b"[" * 60_000


def error_text(function, *args, **kwargs):
    """Return the text of the error that a call raises, with that of its causes."""
    with pytest.raises((ValueError, TypeError, LocalProtocolError)) as raised:
        function(*args, **kwargs)
    texts = []
    error = raised.value
    while error is not None:
        texts.append(f"{error} {error!r}")
        error = error.__cause__ or error.__context__
    return "\n".join(texts)


def texts_of_items(item, typed_item):
    assert item.key == typed_item.key == SECRET
    for shown in (item, copy.copy(item), pickle.loads(pickle.dumps(item))):
        yield repr(shown)
        yield error_text(shown.json)
    yield repr(typed_item)
    yield error_text(lambda: typed_item.value)


def texts_of_reads(view):
    for value in (NOT_JSON, TOO_DEEP, NOT_TEXT):
        view.set(SECRET, value)
        yield error_text(view.get_json, SECRET)
        yield error_text(view.get, SESSION.of(id=SECRET))
        yield from texts_of_items(*view.items(), *view.items(SESSION))
    yield error_text(view.get_text, SECRET)


async def texts_of_reads_and_changes(view):
    texts = list(texts_of_reads(view))
    with view.changes() as changes, view.changes(SESSION) as typed_changes:
        texts += texts_of_items(await anext(changes), await anext(typed_changes))
        view.set(SECRET, NOT_JSON)
        texts += texts_of_items(await anext(changes), await anext(typed_changes))
    return texts


def assert_only_the_map_is_named(texts):
    assert texts
    for text in texts:
        assert SECRET not in text
        assert "the map 'sessions'" in text


@pytest.fixture
async def sessions(gossip_network):
    async with gossip_network.clusters("a", expiring_records_max=10) as (a,):
        yield a.expiring("sessions", ttl=600)


@pytest.mark.long
async def test_reads_on_trio_name_the_map(sessions):
    assert_only_the_map_is_named(await texts_of_reads_and_changes(sessions))


@pytest.mark.long
@pytest.mark.sockets
def test_reads_on_asyncio_name_the_map():
    async def main():
        async with open_member("a", "127.0.0.1:0", leave_linger=0.0) as a:
            return await texts_of_reads_and_changes(a.expiring("sessions", ttl=600))

    assert_only_the_map_is_named(asyncio.run(main()))


@pytest.mark.long
@pytest.mark.sockets
def test_reads_in_a_thread_name_the_map():
    with start_member("a", "127.0.0.1:0", leave_linger=0.0) as a:
        sessions = a.expiring("sessions", ttl=600)
        texts = list(texts_of_reads(sessions))
        with sessions.changes() as changes, sessions.changes(SESSION) as typed_changes:
            texts += texts_of_items(next(changes), next(typed_changes))
    assert_only_the_map_is_named(texts)


@pytest.mark.long
async def test_reads_of_a_shared_key_name_the_key(gossip_network):
    async with gossip_network.clusters("a") as (a,):
        for text in await texts_of_reads_and_changes(a.shared):
            assert repr(SECRET) in text


async def test_the_warning_about_a_wildcard_names_the_map(sessions, caplog):
    sessions.items(f"{SECRET}*")
    sessions.changes(SESSION.of(id=f"{SECRET}*")).close()
    assert_only_the_map_is_named([text for text in caplog.messages if "wildcard" in text])


async def test_refused_writes_do_not_quote_the_key(sessions):
    def fill():
        for number in range(11):
            sessions.set(f"{SECRET}{number}", b"")

    for write in (
        partial(sessions.set, SECRET * 100, b""),
        partial(sessions.set, f"{SECRET}\ud800", b""),
        partial(sessions.set, SECRET.encode(), b""),
        partial(sessions.set, SECRET, bytes(2**20 + 1)),
        partial(sessions.set, SECRET, b"", ttl=601),
        partial(sessions.set, SESSION.of(id=SECRET), "no number"),
        partial(sessions.set_json, SESSION.of(id=SECRET), 1),
        fill,
    ):
        assert SECRET not in error_text(write)


def test_a_declaration_does_not_quote_its_filled_in_parts():
    filled = SESSION.of(id=SECRET)
    assert filled.name == SECRET
    assert repr(filled) == "<SharedValue '{id}'>"
    assert SECRET not in error_text(filled.of, id=SECRET)
    assert SECRET not in error_text(SESSION.of, id=SECRET.encode())
    assert SECRET not in error_text(SESSION.of, id=f"{SECRET}/")


async def test_an_item_with_a_hidden_key_is_otherwise_an_ordinary_one(sessions):
    sessions.set(SECRET, b"1")
    with sessions.changes() as changes:
        items = {StateItem: sessions.items()[0], StateChange: await anext(changes)}
    for kind, item in items.items():
        assert type(item) is kind
        assert type(item.key) is str
        assert {item, pickle.loads(pickle.dumps(item))} == {kind("a", SECRET, b"1")}
        assert attrs.astuple(item) == ("a", SECRET, b"1")
        assert kind.__match_args__ == ("owner", "key", "value")


def test_a_pickle_without_a_map_is_read():
    data = b"\x80\x03ctrio_gossip\nStateItem\n)\x81}(Vowner\nVa\nVkey\nVk\nVvalue\nC\x011ub."
    assert repr(pickle.loads(data)) == "StateItem(owner='a', key='k', value=b'1')"
