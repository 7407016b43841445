"""Tags: human-readable metadata by which members can be selected."""

import itertools
import re
from urllib.parse import parse_qsl

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trio_gossip import Config, ConfigError, LocalProtocolError, MemberUpdated
from trio_gossip._model.tags import has_tags, pack_tags, unpack_tags

TEXTS = st.text(st.characters(exclude_categories=["Cs"]), max_size=8)


@pytest.mark.long
@given(st.dictionaries(TEXTS.filter(bool), TEXTS))
def test_tags_round_trip(tags):
    assert unpack_tags(pack_tags(tags)) == tags


def test_tags_are_encoded_as_readable_text():
    assert pack_tags({"zone": "a", "role": "köln & co"}) == "?role=köln %26 co&zone=a".encode()
    assert pack_tags({}) == b""


@pytest.mark.long
@given(st.binary(max_size=12) | st.text("?&=%a", max_size=9).map(str.encode))
def test_metadata_of_another_kind_has_no_tags(meta):
    tags = unpack_tags(meta)
    assert not tags or meta.startswith(b"?")


@pytest.mark.parametrize("meta", [b"", b"?", b"?a", b"?=a", b"?a=b=c", b"?a=%", b"a=b", b"\xff"])
def test_malformed_tag_metadata_decodes_to_no_tags(meta):
    assert unpack_tags(meta) == {}


@pytest.mark.long
async def test_members_are_found_by_their_tags(gossip_network):
    async with (
        gossip_network.clusters("a", tags={"role": "worker", "zone": "x"}) as (a,),
        gossip_network.clusters("b", tags={"role": "worker"}) as (b,),
        gossip_network.clusters("c", meta=b"role=worker") as (c,),
    ):
        for each in (b, c):
            await each.join(["a"])
        assert b.local.tags == {"role": "worker"}
        assert c.local.tags == {}

        def names(tag):
            return {member.name for member in a.members(tag=tag)}

        assert names("role=worker") == names("role") == names({"role": "worker"}) == {"a", "b"}
        assert names({"role": "worker", "zone": "x"}) == {"a"}
        assert not names("role=idle")
        with a.events() as events:
            b.update_tags({"role": "idle", "load": "0.5"})
            b.update_tags({"load": None})
            async for event in events:
                if isinstance(event, MemberUpdated) and event.member.tags == {"role": "idle"}:
                    break
        assert names("role=idle") == {"b"}
        with pytest.raises(LocalProtocolError, match="metadata that is not tags"):
            c.update_tags({"role": "idle"})
        with pytest.raises(LocalProtocolError, match="512"):
            b.update_tags({"role": "x" * 600})
        assert b.local.tags == {"role": "idle"}


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"tags": {"a": 1}}, "1 is int"),
        ({"tags": {"": "x"}}, "empty name"),
        ({"tags": {"a": "x" * 512}}, "at most 512"),
        ({"tags": "role=worker"}, "like {'role': 'worker'}"),
        ({"tags": {"a": "b"}, "meta": b"x"}, "set only one of them"),
        ({"tags": {"a": "\ud800"}}, "valid Unicode"),
    ],
)
def test_invalid_tags_are_rejected_with_a_reason(settings, text):
    with pytest.raises(ConfigError, match=text):
        Config(name="a", **settings)


def test_a_tag_filter_must_be_a_string_or_a_mapping():
    assert has_tags(pack_tags({"role": "web"}), {"role": "web"})
    with pytest.raises(TypeError, match="a string or a mapping, not int"):
        has_tags(b"", 5)


def decode_by_grammar(text):
    word = "(?:[^%&=]|%25|%26|%3D)"
    tag = f"{word}+={word}*"
    if not re.fullmatch(rf"\?{tag}(?:&{tag})*", text):
        return {}
    return dict(parse_qsl(text[1:], keep_blank_values=True))


@pytest.mark.parametrize("length", [3, pytest.param(5, marks=pytest.mark.long)])
def test_all_short_metadata_is_decoded_and_matched_by_the_grammar(length):
    pieces = ["", "a", "a=", "=", "&", "%", "%25", "%26", "3D", "3d"]
    for chosen in itertools.product(pieces, repeat=length):
        text = "?" + "".join(chosen)
        meta = text.encode()
        tags = decode_by_grammar(text)
        assert unpack_tags(meta) == tags
        assert has_tags(meta, tags)
        assert has_tags(meta, "a") == ("a" in tags)
        assert has_tags(meta, "a=") == (tags.get("a") == "")


def test_a_repeated_selection_decodes_no_tags(monkeypatch):
    assert has_tags(b"?role=web", "role=web")
    monkeypatch.setattr("trio_gossip._model.tags.unpack_tags", None)
    assert not has_tags(b"?role=web", {"role": "db"})
