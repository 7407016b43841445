"""Options that are a switch or a path, or that two keys decide."""

import pytest

from trio_gossip._bootstrap.options.environment import read_options
from trio_gossip._bootstrap.resolution import resolve_arguments


@pytest.mark.parametrize("key", ["control", "snapshot"])
@pytest.mark.parametrize("letter", "tfyn")
def test_a_file_may_be_named_like_the_first_letter_of_a_boolean(key, letter):
    assert resolve_arguments({key: letter})[key] == letter


@pytest.mark.parametrize(("text", "meaning"), [("0", False), ("1", True), ("no", False)])
def test_a_digit_or_a_word_does_not_become_the_name_of_a_socket(text, meaning):
    assert resolve_arguments({"control": text})["control"] is meaning


@pytest.mark.parametrize(
    ("variables", "given", "control"),
    [
        ({"CONTROL": "a.sock"}, {}, "a.sock"),
        ({"CONTROL": "a.sock", "NO_CONTROL": "1"}, {}, False),
        ({"CONTROL": "a.sock"}, {"no_control": True}, False),
        ({}, {"control": "a.sock", "no_control": True}, False),
        ({"NO_CONTROL": "1"}, {"control": "a.sock"}, "a.sock"),
    ],
)
def test_only_an_argument_opens_a_control_socket_that_is_switched_off(
    monkeypatch, variables, given, control
):
    for name, value in variables.items():
        monkeypatch.setenv(f"TRIO_GOSSIP_{name}", value)
    assert read_options(given)["control"] == control


@pytest.mark.parametrize("key", ["join", "quorum"])
@pytest.mark.parametrize(("text", "hosts"), [(" ", []), ("a", ["a"])])
def test_an_argument_from_a_blank_variable_names_no_host(key, text, hosts):
    assert resolve_arguments({key: text})[key] == hosts
