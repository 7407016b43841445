"""The agent's option ``--quorum``, and its entry in a file."""

import pytest

from tests.cli.processes import run

pytestmark = pytest.mark.usefixtures("shared_key")

BIND = 'bind = "127.0.0.1"\n'


@pytest.mark.parametrize(
    ("options", "entry", "hosts"),
    [
        ((), "", ()),
        (("--quorum", "a", "--quorum", "b, c,"), "", ("a", "b", "c")),
        ((), 'quorum = ["a", "b"]', ("a", "b")),
        ((), 'quorum = "a, b"', ("a", "b")),
        (("--quorum", "no", "--quorum", "10.0.0.0/8"), "", ("no", "10.0.0.0/8")),
        ((), "quorum = []", ()),
        (("--quorum", "c"), 'quorum = ["a", "b"]', ("c",)),
        (("--quorum", ""), 'quorum = ["a", "b"]', ()),
    ],
)
def test_the_hosts_come_from_the_option_or_the_file(agent_settings, options, entry, hosts):
    assert agent_settings(*options, file=BIND + entry).config.quorum == hosts


@pytest.mark.parametrize(
    ("options", "exit_code", "output"),
    [
        (("--quorum", "nowhere.invalid"), 0, "the configuration is valid"),
        (("--quorum", "a", "--quorum", "A"), 2, "quorum: 'A' is listed twice"),
        (("--quorum", "a:7946"), 2, "'a:7946' has a port"),
        (("--quorum", "on"), 2, "'on' is not a host; list the name or address"),
        (("--quorum", "a,b,10.0.0.0/24"), 2, "'10.0.0.0/24' is not a valid host name"),
        (("--quorum", "a,b,web-*"), 2, "'web-*' is not a valid host name"),
        (("--quorum", "2"), 2, "has a number for a host"),
        (("--quorum", "a", "--wire", "serf"), 2, "quorum needs wire='native'"),
        (("--set", "quorum=a"), 2, "use --quorum or TRIO_GOSSIP_QUORUM"),
    ],
)
def test_check_config_judges_the_hosts_without_a_lookup(options, exit_code, output):
    result = run("agent", "--bind", "127.0.0.1", "--check-config", *options)
    assert result.exit_code == exit_code
    assert output in result.stdout + result.stderr
