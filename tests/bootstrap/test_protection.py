"""A member without keys is private, and refuses to start where that cannot work."""

import socket
import sys

import pytest
import trio

from tests.bootstrap.options import QUICK
from tests.cli.certificate_files import CA, issued
from tests.compatibility.mixed import PATIENCE
from tests.drivers import driver_of
from trio_gossip import Address, ConfigError, JoinError, Key, KeyChangeError, Keyring, open_member
from trio_gossip._bootstrap import first_join
from trio_gossip._bootstrap.snapshot_format import HEAD
from trio_gossip._control import locations, user_key
from trio_gossip._model.events import Reason
from trio_gossip._runtime.exposure import is_loopback
from trio_gossip.codec.messages import Alive
from trio_gossip_transports._sockets import advertise

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
ELSEWHERE = "192.0.2.1"


@pytest.fixture
def become_user(monkeypatch, tmp_path):
    """Provide a function after which members find the key of another user."""

    def become(name):
        (tmp_path / name).mkdir(exist_ok=True)
        monkeypatch.setattr(locations, "SHARED", (str(tmp_path / name),))
        monkeypatch.setenv("LOCALAPPDATA", str(tmp_path / name))

    monkeypatch.setattr(user_key, "RESTORE_SECONDS", 0.005)  # a start waits if its key is new
    become("first")
    return become


@pytest.fixture
def snapshot_of(tmp_path):
    """Provide a function that writes a snapshot with members at the given addresses."""

    def write(*addresses):
        path = tmp_path / "members.txt"
        lines = [f"{address} peer-{number}" for number, address in enumerate(addresses)]
        path.write_text("\n".join([HEAD, *lines, ""]))
        return path

    return write


def member(name, bind=HERE, **arguments):
    return open_member(name, bind, **QUICK, **arguments)


async def error_of(error_type, name="b", **arguments):
    """Return the text of the error with which a member refuses to start."""
    with pytest.raises(error_type) as caught:
        async with member(name, **arguments):
            pytest.fail("the member has started")
    return str(caught.value)


def names(cluster):
    return sorted(each.name for each in cluster.members())


def is_encrypted(cluster):
    return driver_of(cluster).transport.keyring is not None


# -- who can join ----------------------------------------------------------------------


async def test_the_members_of_one_user_join_each_other_with_encryption():
    async with member("a") as a, member("b", join=[a.local.address]) as b:
        assert names(b) == ["a", "b"]
        assert is_encrypted(a)


async def test_plain_members_join_each_other_without_encryption():
    async with member("a", plain=True) as a, member("b", join=[a.local.address], plain=True) as b:
        assert names(b) == ["a", "b"]
        assert not is_encrypted(a)


async def test_plain_does_not_turn_a_keyring_off():
    async with member("a", plain=True, keyring=Keyring([Key.generate()])) as a:
        assert is_encrypted(a)


async def test_a_plain_member_cannot_join_a_default_one(caplog):
    async with member("a") as a, member("b", plain=True) as b:
        with pytest.raises(JoinError):
            await b.join([a.local.address])
        assert names(a) == ["a"]
    assert "start it with plain=True" in caplog.text


async def test_the_member_of_another_user_fails_at_its_start(become_user):
    async with member("a") as a:
        become_user("second")
        assert "as the same user" in await error_of(JoinError, join=[a.local.address])
        assert names(a) == ["a"]


async def test_a_member_whose_seed_is_unencrypted_fails_at_its_start():
    async with member("a", plain=True) as a:
        assert "plain=True" in await error_of(JoinError, join=[a.local.address])


async def test_a_later_join_of_an_unencrypted_seed_names_plain():
    async with member("a", plain=True) as a, member("b") as b:
        with pytest.raises(JoinError, match="plain=True") as caught:
            await b.join([a.local.address])
    assert "plain=True" in str(caught.value.results[0].error)  # which the command `join` prints


async def test_plain_is_not_offered_for_an_absent_seed():
    async with member("b") as b:
        with pytest.raises(JoinError) as caught:
            await b.join(["127.0.0.1:1"])
    assert "plain" not in str(caught.value)


async def test_plain_is_not_offered_to_a_member_with_a_keyring():
    async with member("a", plain=True) as a, member("b", keyring=Keyring([Key.generate()])) as b:
        with pytest.raises(JoinError, match="does not encrypt") as caught:
            await b.join([a.local.address])
    assert "plain" not in str(caught.value)


@pytest.mark.long
async def test_a_start_that_does_not_wait_names_plain_in_its_log(caplog):
    async with (
        member("a", plain=True) as a,
        member("b", join=[a.local.address], start_timeout=0),
    ):
        with trio.fail_after(PATIENCE):
            while "plain=True" not in caplog.text:
                await trio.lowlevel.checkpoint()


async def warning_of_a_member_without_seeds(caplog, **options):
    """Return what that member logs when an unencrypted one cannot join it."""
    async with (
        member("a", **options) as a,
        member("b", plain=True, join=[a.local.address], start_timeout=0),
    ):
        with trio.fail_after(PATIENCE):
            while "cannot join this member" not in caplog.text:
                await trio.sleep(0.01)
    return next(text for text in caplog.messages if "cannot join this member" in text)


@pytest.mark.long
async def test_a_member_without_seeds_names_plain_when_others_cannot_join_it(caplog):
    assert "plain=True" in await warning_of_a_member_without_seeds(caplog)


@pytest.mark.long
async def test_a_member_with_a_keyring_does_not_name_plain_when_others_cannot_join_it(caplog):
    keyring = Keyring([Key.generate()])
    assert "plain" not in await warning_of_a_member_without_seeds(caplog, keyring=keyring)


@pytest.mark.slow
async def test_a_rejected_start_does_not_wait_for_a_silent_seed():
    endless = {"start_timeout": None, "stream_timeout": 10 * PATIENCE}
    async with member("a", plain=True) as a:
        with socket.create_server(("127.0.0.1", 0)) as silent, trio.fail_after(PATIENCE):
            seeds = [a.local.address, f"127.0.0.1:{silent.getsockname()[1]}"]
            assert "plain=True" in await error_of(JoinError, join=seeds, **endless)


@pytest.mark.long
async def test_a_rejection_that_arrives_during_the_wait_fails_the_start(monkeypatch):
    monkeypatch.setattr(first_join, "JOIN_SECONDS", 0)
    async with member("a", plain=True) as a:
        # Without a start_timeout, only the rejection can end the wait.
        with trio.fail_after(PATIENCE):
            text = await error_of(JoinError, join=[a.local.address], start_timeout=None)
        assert "plain=True" in text


async def test_one_seed_that_rejects_the_key_does_not_stop_a_member_that_has_joined():
    async with (
        member("a") as a,
        member("odd", plain=True) as odd,
        member("b", join=[odd.local.address, a.local.address]) as b,
    ):
        assert names(b) == ["a", "b"]


async def test_a_rotation_of_the_users_key_is_refused_with_the_cure():
    async with member("a") as a:
        with pytest.raises(KeyChangeError, match="start all members with keyring="):
            await a.keys.install(Key.generate())


@pytest.mark.long
async def test_a_member_that_starts_during_a_logout_admits_later_ones(become_user):
    older = user_key.UserKey.load()
    (older.folders[0] / "user.key").unlink()
    async with member("a") as a:
        keyring = driver_of(a).transport.keyring
        with trio.fail_after(PATIENCE):
            while keyring.secrets() != (older.traffic_key,):
                older.restore()
                await trio.sleep(0.01)
        async with member("b", join=[a.local.address]) as b:
            assert names(b) == ["a", "b"]


@pytest.mark.long
@pytest.mark.parametrize("is_rejected_late", [False, True])
async def test_a_member_that_starts_while_the_key_is_missing_joins(
    become_user, monkeypatch, is_rejected_late
):
    monkeypatch.setattr(user_key, "RESTORE_SECONDS", 1.0)
    if is_rejected_late:
        monkeypatch.setattr(first_join, "JOIN_SECONDS", 0)
    async with member("a") as a:
        (user_key.UserKey.load().folders[0] / "user.key").unlink()
        async with member("b", join=[a.local.address]) as b:
            assert names(b) == ["a", "b"]


# -- the advertised address ------------------------------------------------------------

OWN = "192.0.2.7"


@pytest.fixture
def advertised(monkeypatch):
    """Provide a function that returns a member's host, on a machine with the address OWN."""
    monkeypatch.setattr(advertise, "_source_towards", lambda *_: OWN)

    async def find(bind="0.0.0.0:0", **arguments):
        async with member("a", bind, **arguments) as a:
            return a.local.address.host

    return find


@pytest.mark.parametrize("arguments", [{}, {"quorum": ["127.0.0.1"], "start_timeout": 0}], ids=str)
async def test_a_member_with_the_users_key_advertises_loopback(advertised, arguments):
    assert await advertised(**arguments) == "127.0.0.1"


@pytest.mark.parametrize(
    "arguments",
    [
        {"keyring": Keyring([bytes(32)])},
        {"plain": True},
        {"quorum": ["127.0.0.2"], "start_timeout": 0},
        {"allowed_networks": ("192.0.2.0/24",)},
    ],
    ids=["keys", "plain", "quorum", "networks"],
)
async def test_other_members_advertise_the_address_of_their_host(advertised, arguments):
    assert await advertised(**arguments) == OWN


async def test_a_host_with_only_ipv6_advertises_that_loopback(advertised, monkeypatch):
    routes = {socket.AF_INET6: "2001:db8::7"}
    monkeypatch.setattr(advertise, "_source_towards", lambda _, family: routes.get(family))
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this host has no IPv6")
    assert await advertised("[::]:0") == "::1"


async def test_members_with_the_users_key_join_quietly_without_a_network(monkeypatch, caplog):
    monkeypatch.setattr(advertise, "_source_towards", lambda *_: None)
    monkeypatch.setattr(advertise, "_on_interfaces", lambda _: iter(()))
    async with member("a", "0.0.0.0:0") as a, member("b", "0.0.0.0:0", join=[a.local.address]) as b:
        assert [is_loopback(each.address) for each in b.members()] == [True, True]
    assert caplog.messages == []


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="needs a second loopback address")
async def test_a_member_succeeds_a_killed_one_that_advertised_another_of_its_addresses():
    async with (
        member("a") as a,
        member("c", join=[a.local.address]) as c,
        member("b", "0.0.0.0:0") as b,
    ):
        # Only the entry of the killed process is left, and b acks the probes of its address.
        address = b.local.address._replace(host="127.0.0.2")
        killed = Alive(b.local.incarnation - 5, "b", address, b"", b.local.versions, life=1)
        for peer in (a, c):
            engine = driver_of(peer).engine
            engine._components.claims.accept(killed, Reason.ANNOUNCED)
        await b.join([a.local.address])
        with trio.fail_after(PATIENCE):
            for peer in (a, c):
                while b.local.address not in [each.address for each in peer.members()]:
                    await trio.sleep(0.01)
        assert names(b) == ["a", "b", "c"]


async def test_the_name_of_a_live_member_of_this_host_stays_taken():
    async with member("a") as a, member("b", "0.0.0.0:0", join=[a.local.address]):
        text = await error_of(JoinError, "b", bind="0.0.0.0:0", join=[a.local.address])
    assert "the name b is taken" in text


@pytest.mark.parametrize(("host", "is_warned"), [(OWN, False), (ELSEWHERE, True)])
async def test_only_a_seed_on_another_host_is_warned_of_loopback(
    advertised, caplog, host, is_warned
):
    async with member("a", "0.0.0.0:0") as a:
        a._joiner._own_address.warn_of_loopback([Address(host, 7946)])
    assert ("give it a keyring" in caplog.text) == is_warned


# -- options that point to other hosts -------------------------------------------------

FOR_OTHER_HOSTS = [
    {"join": [ELSEWHERE]},
    {"join": ["127.0.0.1:1", "seeds.invalid"]},
    {"quorum": ["127.0.0.1", ELSEWHERE, "192.0.2.2"]},
    {"advertise": ELSEWHERE},
    {"bind": "0.0.0.0:7946"},
    {"bind": f"{ELSEWHERE}:0"},
]


@pytest.mark.parametrize("arguments", FOR_OTHER_HOSTS, ids=str)
async def test_an_option_for_other_hosts_needs_a_key(arguments):
    text = await error_of(ConfigError, cluster="shop", **arguments)
    (option,) = arguments
    assert text.startswith(f"{option} ")
    assert "trio-gossip keygen" in text
    assert "plain=True" in text


async def test_a_snapshot_with_another_host_needs_a_key(snapshot_of):
    snapshot = snapshot_of("127.0.0.1:1", f"{ELSEWHERE}:7946")
    text = await error_of(ConfigError, snapshot=snapshot)
    assert text.startswith(f"snapshot lists a member at {ELSEWHERE}:7946")


async def test_a_member_whose_snapshot_has_an_unencrypted_member_fails_at_its_start(snapshot_of):
    async with member("peer-0", plain=True) as peer:
        text = await error_of(JoinError, snapshot=snapshot_of(peer.local.address))
    assert "plain=True" in text


async def test_a_member_rejoins_by_a_snapshot_of_its_own_host(snapshot_of, caplog):
    async with member("peer-0") as peer, member("b", snapshot=snapshot_of(peer.local.address)) as b:
        with trio.fail_after(60):
            await b.wait_member("peer-0")
    assert caplog.messages == []


# -- variables that were meant to give a key -------------------------------------------


@pytest.mark.parametrize("plain", [False, True])
@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("TRIO_GOSSIP_KEYRING", ""),
        ("TRIO_GOSSIP_TLS_CERT", ""),
        ("TRIO_GOSSIP_KEY_FILE", "cluster.keys"),
        ("TRIO_GOSSIP_KEYRNG", "cluster.keys"),
        ("TRIO_GOSSIP_KYE", "secret"),
        ("TRIO_GOSSIP_CLUSTER_KEY", "secret"),
        ("TRIO_GOSSIP_ENCRYPT", "secret"),
        ("TRIOGOSSIP_KEY", "secret"),
        ("TRIO_GOSSIP_TLS_CERT_FILE", "a.pem"),
    ],
)
async def test_a_variable_that_gives_no_key_stops_the_start(monkeypatch, variable, value, plain):
    monkeypatch.setenv(variable, value)
    text = await error_of(ConfigError, env=True, plain=plain)
    assert text.startswith(f"{variable} has given this member no keys")
    assert "secret" not in text


@pytest.mark.parametrize("wire", ["native", "memberlist", "serf"])
async def test_a_key_in_a_variable_that_the_program_does_not_read_stops_the_start(
    monkeypatch, wire
):
    monkeypatch.setenv("TRIO_GOSSIP_KEY", Key.generate().text)
    assert "pass env=True" in await error_of(ConfigError, wire=wire)


async def test_seeds_in_a_variable_that_the_program_does_not_read_stop_the_start(monkeypatch):
    monkeypatch.setenv("TRIO_GOSSIP_JOIN", ELSEWHERE)
    assert "pass env=True" in await error_of(ConfigError, bind="127.0.0.1", cluster="shop")


async def test_other_unknown_variables_and_those_beside_a_key_stop_no_start(monkeypatch):
    monkeypatch.setenv("TRIO_GOSSIP_JOINN", "a")
    async with member("a", env=True) as a:
        assert a.is_ready
    monkeypatch.setenv("TRIO_GOSSIP_KEY_FILE", "cluster.keys")
    async with member("a", env=True, keyring=Keyring([Key.generate()])) as a:
        assert a.is_ready


# -- unrelated programs on one host ----------------------------------------------------


async def test_a_member_that_searches_its_host_needs_a_name():
    assert 'cluster="shop"' in await error_of(ConfigError, bind="127.0.0.1")


@pytest.mark.long
@pytest.mark.parametrize(
    "arguments",
    [{"cluster": "shop"}, {"label": "shop"}, {"plain": True}, {"keyring": Keyring([bytes(32)])}],
    ids=["name", "label", "plain", "keys"],
)
async def test_anything_that_sets_a_cluster_apart_lets_it_search(set_default_ports, arguments):
    async with member("a", **arguments) as a:
        set_default_ports(a.local.address.port)
        async with member("b", "127.0.0.1", **arguments) as b:
            assert names(b) == ["a", "b"]


@pytest.mark.long
async def test_a_named_member_stays_apart_from_an_unnamed_one_with_a_port(set_default_ports):
    async with member("a") as a:
        set_default_ports(a.local.address.port)
        async with member("b", "127.0.0.1", cluster="shop") as b:
            assert (names(a), names(b)) == (["a"], ["b"])


@pytest.mark.long
async def test_a_worker_of_another_user_does_not_start_beside_its_cluster(
    set_default_ports, become_user
):
    async with member("a", cluster="shop") as a:
        set_default_ports(a.local.address.port)
        become_user("second")
        assert "same user" in await error_of(JoinError, bind="127.0.0.1", cluster="shop")


# -- certificates ----------------------------------------------------------------------


@pytest.fixture
def certified(tmp_path):
    """Provide a function that returns the three TLS arguments for a name."""

    def write(name):
        leaf = issued(name)
        blobs = {
            "tls_cert": leaf.cert_chain_pems[0],
            "tls_key": leaf.private_key_pem,
            "tls_ca": CA.cert_pem,
        }
        paths = {option: tmp_path / f"{name}.{option}" for option in blobs}
        for option, path in paths.items():
            blobs[option].write_to_path(path)
            path.chmod(0o600)
        return paths

    return write


@pytest.mark.long
@pytest.mark.parametrize("plain", [False, True])
async def test_certificates_alone_cover_packets_unless_the_member_is_plain(certified, plain):
    patient = {"probe_interval": 10, "probe_timeout": 5}  # the ping may include a TLS handshake
    async with (
        member("a", plain=plain, **certified("a")) as a,
        member("b", plain=plain, join=[a.local.address], **certified("b"), **patient) as b,
    ):
        await b.ping("a")
        assert driver_of(b).transport.is_protected is not plain


@pytest.mark.long
async def test_a_member_with_certificates_fails_beside_unencrypted_packets(certified):
    async with member("a", plain=True, **certified("a")) as a:
        text = await error_of(JoinError, join=[a.local.address], **certified("b"))
    assert "without TLS, set plain=True" in text
