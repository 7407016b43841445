"""Tags in a TOML file keep their spelling, and an absurd file is refused in one line."""

import pytest

from tests.cli.processes import refusal, run
from trio_gossip._bootstrap.options.file import ERRORS_MAX

BIND = 'bind = "127.0.0.1"\n'


@pytest.fixture
def check(tmp_path):
    """Provide a function that writes a file, and returns the arguments that check it."""

    def arguments(text):
        (tmp_path / "agent.toml").write_text(BIND + text)
        return "agent", "--check-config", "--config", tmp_path / "agent.toml"

    return arguments


@pytest.mark.parametrize(
    "typed",
    [
        *["3", "-3", "0.5", "2030-01-05", "12:30:00", "inf"],
        *["1.10", "1e3", "0x10", "1_000", "+3", "-0", "+nan", "12:30:00.5"],
        *["2030-01-05T12:30:00Z", "2030-01-05 12:30:00+01:00"],
    ],
)
@pytest.mark.parametrize("form", ["[tag]\nv = {}  # it's 1", "tag = {{v={},w=''}}", "tag.v = {}"])
def test_a_number_or_a_date_keeps_its_spelling(agent_settings, form, typed):
    assert agent_settings(file=BIND + form.format(typed)).config.tags["v"] == typed


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ('"a = 1"', "a = 1"),
        (r'"a\" = 1 \\"', 'a" = 1 \\'),
        ("'a = 1 # \\'", "a = 1 # \\"),
        ('"""a"\n= 1""""', 'a"\n= 1"'),
        ("'''a'\n= 1''''", "a'\n= 1'"),
        ('"true"', "true"),
    ],
)
def test_a_string_is_left_as_it_is(agent_settings, typed, meant):
    found = agent_settings(file=f'{BIND}[tag]  # """\n"k=1" = {typed}\nafter = 1.10')
    assert found.config.tags == {"k=1": meant, "after": "1.10"}


def test_a_number_outside_the_tags_counts_by_its_value(agent_settings):
    found = agent_settings(file=f"{BIND}packet-limit = 0x400\ntag.v = 0x400")
    assert (found.config.packet_bytes_max, found.config.tags) == (1024, {"v": "0x400"})


def test_a_name_keeps_its_dots(agent_settings):
    found = agent_settings(file=f'{BIND}[tag]\napp.name = "shop"\napp.v = 1.10\n"a.b" = "c"')
    assert found.config.tags == {"app.name": "shop", "app.v": "1.10", "a.b": "c"}


@pytest.mark.parametrize(
    ("typed", "text"),
    [
        ("true", "True"),
        ("false", "False"),
        ('["a", "b"]', "['a', 'b']"),
        ("[1, 2.50]", "[1, 2.5]"),
        ("{}", "{}"),
    ],
)
def test_a_boolean_or_a_list_gives_pythons_text(agent_settings, typed, text):
    assert agent_settings(file=f"{BIND}[tag]\nv = {typed}").config.tags == {"v": text}


def test_a_name_with_a_dot_cannot_be_given_twice(check):
    assert "the tag 'a.b' is given twice" in refusal(*check('[tag]\na.b = "1"\n"a.b" = "2"'))


DOTS = "a." * 150 + "a"
ABSURD = {
    "nested arrays": "join = " + "[" * 600 + "]" * 600,
    "nested tables": "tag = " + "{a = " * 600 + "1" + "}" * 600,
    "a key of dots": "tag." + "a." * 30_000 + "a = 1",
    "a header of dots": "[" + '"a" . ' * 10_000 + "a]",
    **{
        f"nested dots in {name}": f"{name} = " + f"{{{DOTS} = " * 80 + "1" + "}" * 80
        for name in ("tag", "join", "set", "name")
    },
    "a long number": "packet-limit = " + "9" * 5000,
    "a long hexadecimal number": "packet-limit = 0x" + "f" * 5000,
    "a long name": "x" * 60_000 + " = 1",
    "a long list": "name = [" + "1," * 20_000 + "]",
    "a line of spaces": " " * 60_000 + "\nunknown = 1",
}


@pytest.mark.long
@pytest.mark.parametrize("kind", ABSURD)
def test_an_absurd_file_is_refused_in_one_short_line(check, kind):
    assert len(refusal(*check(ABSURD[kind]))) < 1000


@pytest.mark.long
def test_only_the_first_of_thousands_of_errors_are_reported(check):
    result = run(*check("".join(f"x{number} = 1\n" for number in range(5000))))
    assert (result.exit_code, result.stderr.count("\n")) == (2, ERRORS_MAX)


@pytest.mark.long
def test_a_long_line_of_addresses_is_not_absurd(agent_settings):
    seeds = [f"127.0.0.{number}:7946" for number in range(1, 100)]
    assert agent_settings(file=f"{BIND}join = {seeds}").seeds == tuple(seeds)
