"""Repeated calls of ``start_member`` return one member if they ask for the same one."""

import pytest

from trio_gossip import ConfigError, Key, Keyring, start_member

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
def test_other_keys_are_refused_and_not_shown(other):
    with start_member("a", keyring=Keyring([OLD, NEW]), **QUICK) as first:
        with pytest.raises(ConfigError, match="differs in keyring:") as raised:
            start_member("a", keyring=other, **QUICK)
        assert first.is_running
    assert OLD.text not in str(raised.value)
    assert NEW.text not in str(raised.value)


def test_a_path_equals_its_text_and_a_list_its_tuple(tmp_path):
    path = tmp_path / "members.json"
    with (
        start_member("a", join=(), snapshot=str(path), **QUICK) as first,
        start_member("a", join=[], snapshot=path, **QUICK) as again,
    ):
        assert again is first


def test_a_refused_call_names_the_arguments_and_leaves_the_member_as_it_was():
    with start_member(cluster="shop", tags={"role": "web"}, **QUICK) as first:
        first.shared.set_json("revoked", True)
        with pytest.raises(ConfigError, match="differs in drain_timeout, label, tags:") as raised:
            start_member(cluster="shop", label="secret", drain_timeout=3, **QUICK)
        assert "secret" not in str(raised.value)
        assert first.shared.get_json("revoked") is True
    assert not first.is_running  # the refused call is no user of the member


def test_a_member_that_is_ending_gives_way_to_one_with_other_arguments():
    first = start_member("a", **QUICK).__enter__()
    assert first._thread.leave_block()
    with start_member("a", tags={"role": "web"}, **QUICK) as second:
        assert not first.is_running
        assert second.local.tags == {"role": "web"}


def test_a_changed_variable_is_refused(monkeypatch):
    with start_member("a", env=True, **QUICK):
        monkeypatch.setenv("TRIO_GOSSIP_TAG", "role=web")
        with pytest.raises(ConfigError, match="differs in tags:"):
            start_member("a", env=True, **QUICK)


@pytest.fixture
def file(tmp_path, monkeypatch):
    path = tmp_path / "gossip.toml"
    path.write_text('cluster = "shop"\ntag = ["release=1"]')
    monkeypatch.setenv("TRIO_GOSSIP_CONFIG", str(path))
    return path


def test_no_change_of_the_file_affects_the_calls_for_a_running_member(file):
    def check():
        for spelt_out in ({}, {"cluster": "shop"}):
            with start_member(env=True, **spelt_out, **QUICK) as again:
                assert again is first

    with start_member(env=True, **QUICK) as first:
        for text in ('tag = ["release=2"]', 'cluster = "blog"', 'name = "b"', 'tag = ["rel', ""):
            file.write_text(text)
            check()
        file.unlink()
        check()


@pytest.mark.long
def test_a_new_member_reads_the_edited_file(file):
    with start_member("a", env=True, **QUICK) as first:
        file.write_text('tag = ["release=2"]')
        with start_member("b", env=True, **QUICK) as second:
            assert second.local.tags == {"release": "2"}
            first.close()
            file.write_text('tag = ["release=3"]')
            with start_member("a", env=True, **QUICK) as successor:
                assert successor.local.tags == {"release": "3"}


def test_another_file_is_refused(file, monkeypatch):
    with start_member("a", env=True, **QUICK):
        other = file.with_name("other.toml")
        other.write_text('cluster = "shop"')
        monkeypatch.setenv("TRIO_GOSSIP_CONFIG", str(other))
        with pytest.raises(ConfigError, match="differs in tags:"):
            start_member("a", env=True, **QUICK)
