"""``cluster.keys``: key rotation in a running cluster, under load and with faults."""

import base64
import itertools
from collections import Counter
from contextlib import nullcontext

import pytest
import trio

from tests.runtime.world import World, host_of, names_of, seed_of, soon, until
from trio_gossip import (
    Delivery,
    GossipError,
    JoinError,
    KeyChangeError,
    LocalProtocolError,
    MemberFailed,
    MemberSuspected,
    MessageReceived,
    PeerUnreachableError,
    Transport,
)
from trio_gossip._runtime.rpc.client import IDLE_SECONDS
from trio_gossip.services._keys.removal import SETTLE_SECONDS
from trio_gossip_transports import EncryptedTransport, Key, Keyring

OLD, NEW, OTHER = (Key(bytes([number]) * 32) for number in (1, 2, 3))

GRACE = 3600.0
SHORT_GRACE = 20.0
REJOIN_SECONDS = 60
"""The time within which an absent member returns, if it is still accepted."""

RELIABLE_GOSSIP = {"retransmit_mult": 12}
"""Settings that make gossip reliable enough to blame any lost broadcast on the keys.

With or without encryption, about one broadcast in a thousand misses a member in a cluster of five.
With three times as many retransmissions, none does.
"""


class SealedWorld(World):
    """A test world whose members have keyrings."""

    def __init__(self, nursery):
        super().__init__(nursery)
        self.rings = {}
        self.transports = {}

    async def sealed(self, name, *keys, grace=GRACE, **settings):
        ring = Keyring(keys or [OLD], grace=grace, clock=trio.current_time)
        inner = self.network.transport(host_of(name))
        self.rings[name] = ring
        self.transports[name] = EncryptedTransport(inner, ring)
        return await self.start(
            name, transport=self.transports[name], **RELIABLE_GOSSIP, **settings
        )

    async def cluster(self, names, *keys, **options):
        clusters = [await self.sealed(name, *keys, **options) for name in names]
        for cluster in clusters[1:]:
            await cluster.join([seed_of(names[0])])
        await self.wait_agreed(clusters)
        return clusters

    def rings_are(self, *keys):
        return all(ring.list() == keys for ring in self.rings.values())


@pytest.fixture
async def sealed(nursery):
    return SealedWorld(nursery)


async def rotate(cluster, old, new, *, leaked=None):
    keys = cluster.keys
    return [
        await soon(keys.install, new),
        await soon(keys.use, new),
        await soon(keys.remove, old, leaked=leaked),
    ]


# -- complete rotations --------------------------------------------------------------------------


@pytest.mark.long
async def test_a_rotation_under_load_loses_no_message_and_causes_no_suspicion(sealed):
    clusters = await sealed.cluster("abc")
    received = {
        cluster.local.name: sealed.listen([cluster], MessageReceived) for cluster in clusters
    }
    suspicions = sealed.listen(clusters, MemberSuspected, MemberFailed)
    sent = {name: Counter() for name in received}
    ended = trio.Event()

    async def send_traffic(cluster):
        name = cluster.local.name
        others = [other for other in received if other != name]
        for number in itertools.count():
            payload = f"{name} {number}".encode()
            cluster.broadcast(payload)
            for other in others:
                sent[other][MessageReceived(name, payload, Delivery.BROADCAST)] += 1
            target = others[number % len(others)]
            await cluster.send_reliable(target, payload)
            sent[target][MessageReceived(name, payload, Delivery.STREAM)] += 1
            await trio.sleep(0.1)
            if ended.is_set():
                return

    async with trio.open_nursery() as nursery:
        for cluster in clusters:
            nursery.start_soon(send_traffic, cluster)
        await trio.sleep(0.5)
        reports = await rotate(clusters[1], OLD, NEW)
        await trio.sleep(0.5)
        reports += await rotate(clusters[2], NEW, OTHER)
        await trio.sleep(0.5)
        ended.set()
    await trio.sleep(5)  # until each member has probed every other
    await until(lambda: all(Counter(received[name]) == sent[name] for name in received), step=1.0)
    assert suspicions == []
    assert sum(map(len, received.values())) > 900
    assert [report.failed for report in reports] == [()] * 6
    assert sealed.rings_are(OTHER)
    assert reports[-1].answers["a"].keys == (OTHER.fingerprint,)


async def test_list_reports_each_members_keys_and_the_unreachable_members(sealed):
    a, _, c = await sealed.cluster("abc")
    sealed.rings["b"].install(NEW)
    report = await soon(c.keys.list)
    assert report.operation == "list"
    assert report.answers["b"].keys == (OLD.fingerprint, NEW.fingerprint)
    assert report.answers["a"].primary == report.answers["c"].primary == OLD.fingerprint
    await sealed.kill("b")
    report = await soon(a.keys.list)
    assert report.failed == ("b",)


async def test_a_key_is_accepted_in_every_supported_form(sealed):
    [a] = await sealed.cluster("a")
    for key in (NEW, NEW.secret, NEW.text, f" {NEW.text.rstrip('=')}\n"):
        assert (await soon(a.keys.install, key)).key == NEW.fingerprint
    for key in (NEW, NEW.secret, NEW.text, NEW.id, NEW.fingerprint):
        assert (await soon(a.keys.use, key)).key == NEW.fingerprint
        await soon(a.keys.use, OLD.fingerprint)
    for key in (NEW, NEW.secret, NEW.text, NEW.id, NEW.fingerprint):
        await soon(a.keys.install, NEW)
        assert (await soon(a.keys.remove, key)).key == NEW.fingerprint
        assert sealed.rings_are(OLD)


@pytest.mark.parametrize(
    ("key", "kind", "text"),
    [
        ("no base64!", LocalProtocolError, "not valid base64"),
        (base64.b64encode(b"short").decode(), LocalProtocolError, None),
        (b"short", LocalProtocolError, "16, 24 or 32 bytes, not 5"),
        (5, TypeError, "a key must be bytes, str or a Key, not int"),
    ],
)
async def test_an_invalid_key_is_rejected_at_the_call(sealed, key, kind, text):
    [a] = await sealed.cluster("a")
    for call in (a.keys.install, a.keys.use, a.keys.remove):
        with pytest.raises(kind, match=text):
            await call(key)
    with pytest.raises(LocalProtocolError, match="expected a key or a key id"):
        await a.keys.use("secret!!")
    assert sealed.rings_are(OLD)


# -- refusals --------------------------------------------------------------------------------------


async def test_a_transport_without_a_keyring_has_no_keys_to_change(world):
    a, b = await world.cluster_of("ab")
    for call in (a.keys.list, lambda: a.keys.install(NEW), lambda: b.keys.use(NEW.id)):
        with pytest.raises(
            LocalProtocolError,
            match=r"no keyring: .* open_cluster, wrap the transport in an EncryptedTransport",
        ):
            await call()


async def test_nothing_is_changed_while_a_member_does_not_answer(sealed):
    a, b, _ = await sealed.cluster("abc")
    await sealed.kill("c")
    with pytest.raises(KeyChangeError, match=r"c: at 10\.0\.0\.3:7946: ") as caught:
        await soon(a.keys.install, NEW)
    assert caught.value.refused
    assert sealed.rings["b"].list() == (OLD,)
    await soon(a.wait_member, "c", state="failed")
    await soon(b.wait_member, "c", state="failed")
    assert list((await soon(b.keys.install, NEW)).answers) == ["a", "b"]


@pytest.mark.parametrize("switch", ["send_plain", "accept_plain"])
async def test_no_key_is_installed_while_a_member_sends_or_accepts_plaintext(sealed, switch):
    a, b = await sealed.cluster("ab")
    setattr(sealed.transports["b"], switch, True)
    sealed.transports["a"].accept_plain = switch == "send_plain"
    for cluster in (a, b):
        with pytest.raises(KeyChangeError, match="it still sends or accepts unencrypted data"):
            await soon(cluster.keys.install, NEW)
    assert sealed.rings_are(OLD)
    assert (await soon(a.keys.list)).failed == ()


async def test_a_key_change_error_names_the_member_without_the_key_service(sealed):
    """The member's transport hides its keyring, as a custom one may."""
    [a] = await sealed.cluster("a")
    ring = Keyring([OLD])

    class Hiding(EncryptedTransport):
        keyring = Transport.keyring

    inner = sealed.network.transport(host_of("b"))
    b = await sealed.start("b", transport=Hiding(inner, ring))
    await b.join([seed_of("a")])
    await sealed.wait_agreed([a, b])
    with pytest.raises(KeyChangeError, match=r"b: refused the request .*: b has no service 1"):
        await soon(a.keys.install, NEW)


async def test_listing_keys_raises_after_a_leave(sealed):
    a, _ = await sealed.cluster("ab")
    await a.leave()
    with pytest.raises(LocalProtocolError, match="left"):
        await a.keys.list()


# -- concurrent and cancelled calls --------------------------------------------------------------


@pytest.mark.long
async def test_a_cancelled_change_is_made_everywhere_or_nowhere(sealed):
    clusters = await sealed.cluster("abc")
    outcomes = set()
    for step in range(24):
        with trio.move_on_after(step * 0.0008):
            await clusters[0].keys.install(NEW)
        await trio.sleep(1)
        [keys] = {ring.list() for ring in sealed.rings.values()}
        outcomes.add(keys)
        if keys != (OLD,):
            await soon(clusters[1].keys.remove, NEW)
    assert outcomes == {(OLD,), (OLD, NEW)}


# -- members that were away ------------------------------------------------------------------------


async def absent_during_a_rotation(sealed, grace, *, leaked=False):
    """Partition ``c``, rotate the key on the others, and heal once both sides have reaped."""
    # With the default factor, an isolated member takes minutes to declare its peers failed.
    a, b, c = await sealed.cluster("abc", grace=grace, max_factor=2.0)
    sealed.network.partition({host_of("c")}, {host_of("a"), host_of("b")})
    await soon(a.wait_member, "c", state="failed")
    await soon(b.wait_member, "c", state="failed")
    await rotate(a, OLD, NEW, leaked=False)
    if leaked:
        await soon(b.keys.remove, OLD, leaked=True)
    await trio.sleep(SHORT_GRACE)
    await until(lambda: [len(each.members(all=True)) for each in (a, b, c)] == [2, 2, 1], step=1.0)
    sealed.network.heal()
    return [a, b], c


@pytest.mark.long
async def test_a_member_that_missed_a_rotation_catches_up_within_the_grace_period(sealed):
    (a, b), c = await absent_during_a_rotation(sealed, 3600.0)
    assert sealed.rings["c"].list() == (OLD,)
    with trio.fail_after(REJOIN_SECONDS):
        await until(lambda: all(names_of(cluster) == ["a", "b", "c"] for cluster in (a, b, c)))
    assert sealed.rings_are(NEW)
    report = await soon(c.keys.list)
    assert [answer.primary for answer in report.answers.values()] == [NEW.fingerprint] * 3


@pytest.mark.long
@pytest.mark.parametrize(("grace", "leaked"), [(SHORT_GRACE, False), (GRACE, True)])
async def test_an_absent_member_is_rejected_after_the_grace_period_or_a_key_leak(
    sealed, grace, leaked
):
    (a, b), c = await absent_during_a_rotation(sealed, grace, leaked=leaked)
    await trio.sleep(REJOIN_SECONDS)
    assert names_of(a) == names_of(b) == ["a", "b"]
    assert names_of(c) == ["c"]
    assert sealed.rings["c"].list() == (OLD,)


@pytest.mark.parametrize(("options", "is_admitted"), [({}, False), ({"leaked": False}, True)])
async def test_a_removed_key_admits_only_if_a_grace_period_was_asked_for(
    sealed, options, is_admitted
):
    a, _ = await sealed.cluster("ab", NEW, OLD)
    await soon(a.keys.remove, OLD, **options)
    c = await sealed.sealed("c", OLD)
    with nullcontext() if is_admitted else pytest.raises(JoinError):
        await c.join([seed_of("b")])
    assert (NEW in sealed.rings["c"].list()) is is_admitted


@pytest.mark.long
@pytest.mark.parametrize("way_out", ["forget", "leaked"])
async def test_a_removal_is_refused_while_a_member_is_failed(sealed, way_out):
    a, _, _ = await sealed.cluster("abc", NEW, OLD)
    await sealed.kill("c")
    await soon(a.wait_member, "c", state="failed")
    with pytest.raises(KeyChangeError, match="c: it has failed") as caught:
        await a.keys.remove(OLD)
    assert caught.value.refused
    assert sealed.rings_are(NEW, OLD)
    if way_out == "forget":
        await soon(a.forget, "c")
        await soon(a.keys.remove, OLD)
    else:
        await soon(a.keys.remove, OLD, leaked=True)
    assert sealed.rings["b"].list() == (NEW,)


@pytest.mark.long
async def test_a_removal_is_refused_on_a_member_that_started_after_the_failure(sealed):
    a, _ = await sealed.cluster("ab", NEW, OLD)
    await sealed.kill("b")
    await soon(a.wait_member, "b", state="failed")
    c = await sealed.sealed("c", NEW, OLD)
    await c.join([seed_of("a")])
    await sealed.wait_agreed([a, c])
    with pytest.raises(KeyChangeError, match="a: it lists a failed member: b"):
        await soon(c.keys.remove, OLD)
    await soon(c.forget, "b")
    await soon(c.keys.remove, OLD)
    assert sealed.rings["a"].list() == (NEW,)


async def test_a_member_that_has_left_does_not_hold_up_a_removal(sealed):
    a, b = await sealed.cluster("ab", NEW, OLD)
    await b.leave()
    await soon(a.wait_member, "b", state="left")
    assert list((await soon(a.keys.remove, OLD)).answers) == ["a"]


async def test_a_waiting_removal_ends_if_its_member_leaves(sealed, nursery):
    a, _ = await sealed.cluster("ab", OLD, NEW)
    await soon(a.keys.use, NEW)

    async def leave_meanwhile():
        await trio.sleep(SETTLE_SECONDS / 10)
        await a.leave()

    nursery.start_soon(leave_meanwhile)
    with pytest.raises(GossipError):
        await soon(a.keys.remove, OLD)
    assert sealed.rings_are(NEW, OLD)


async def test_an_autosaving_keyring_saves_a_rotation_started_by_a_peer(sealed, tmp_path):
    a, _ = await sealed.cluster("ab")
    path = tmp_path / "keys"
    Keyring([OLD]).save(path)
    inner = sealed.network.transport(host_of("c"))
    ring = Keyring.load(path, autosave=True)
    c = await sealed.start("c", transport=EncryptedTransport(inner, ring))
    await c.join([seed_of("a")])
    await soon(a.wait_member, "c")
    await rotate(a, OLD, NEW)
    assert Keyring.load(path).list() == (NEW,)


# -- connections that were opened with the removed key ---------------------------------------------


async def call_across_a_rotation(sealed, nursery, *, leaked):
    """Return the response to a call that runs from before a rotation until after it."""
    a, b = await sealed.cluster("ab")
    started = trio.Event()
    removed = trio.Event()

    async def slow(request):
        started.set()
        await removed.wait()
        return b"done"

    async def rotate_meanwhile():
        await started.wait()
        await rotate(a, OLD, NEW, leaked=leaked)
        removed.set()

    b.answers("slow")(slow)
    nursery.start_soon(rotate_meanwhile)
    return await a.ask("b", "slow", b"", timeout=30)


async def test_a_call_that_is_running_while_its_key_is_removed_gets_its_response(sealed, nursery):
    assert await call_across_a_rotation(sealed, nursery, leaked=False) == b"done"


async def test_a_call_that_is_running_while_its_key_is_removed_as_leaked_fails(sealed, nursery):
    with pytest.raises(PeerUnreachableError) as caught:
        await call_across_a_rotation(sealed, nursery, leaked=True)
    assert caught.value.may_have_begun


@pytest.mark.long
async def test_a_routine_rotation_under_load_fails_no_call(sealed):
    clusters = await sealed.cluster("abc")
    responses = []

    async def slow(request):
        await trio.sleep(SETTLE_SECONDS / 2)
        return b"done"

    async def call(cluster, target):
        responses.append(await cluster.ask(target, "slow", b"", timeout=30))

    for cluster in clusters:
        cluster.answers("slow")(slow)
    async with trio.open_nursery() as nursery:
        for step in range(40):
            for cluster, target in zip(clusters, "bca", strict=True):
                nursery.start_soon(call, cluster, target)
            if step == 5:
                nursery.start_soon(rotate, clusters[0], OLD, NEW)
            await trio.sleep(SETTLE_SECONDS / 20)
    assert responses == [b"done"] * 120
    assert sealed.rings_are(NEW)


async def calling(sealed):
    """Return a member that has an open connection to the handler ``echo`` of ``b``."""
    a, b = await sealed.cluster("ab")

    async def echo(request):
        return b"echo"

    b.answers("echo")(echo)
    await a.ask("b", "echo", b"")
    return a


async def test_a_connection_outlives_a_removal_with_a_grace_period(sealed):
    a = await calling(sealed)
    await rotate(a, OLD, NEW, leaked=False)
    assert await a.ask("b", "echo", b"") == b"echo"


async def test_the_next_call_after_the_removal_of_a_leaked_key_succeeds(sealed):
    a = await calling(sealed)
    await rotate(a, OLD, NEW, leaked=True)
    assert await a.ask("b", "echo", b"") == b"echo"


async def test_the_next_message_after_the_removal_of_a_leaked_key_arrives_once(sealed):
    a, b = await sealed.cluster("ab")
    received = sealed.listen([b], MessageReceived)
    await a.send_reliable("b", b"before")
    await rotate(a, OLD, NEW, leaked=True)
    await a.send_reliable("b", b"after")
    await until(lambda: len(received) >= 2)
    assert [message.payload for message in received] == [b"before", b"after"]


async def test_a_new_call_does_not_join_a_connection_that_is_dialling_with_the_old_key(
    sealed, nursery
):
    a, b = await sealed.cluster("ab", OLD, NEW)
    started = trio.Event()
    removed = trio.Event()

    async def slow(request):
        if request.payload == b"second":
            started.set()
            await removed.wait()
        return b"done"

    async def remove_meanwhile():
        await started.wait()
        for ring in sealed.rings.values():
            ring.remove(OLD, grace=0.0)
        removed.set()

    b.answers("slow")(slow)
    sealed.network.set_faults(latency=0.1)
    nursery.start_soon(a.ask, "b", "slow", b"first")
    await trio.sleep(0.25)  # the connection is established, and its handshake is under way
    for ring in sealed.rings.values():
        ring.use(NEW)
    nursery.start_soon(remove_meanwhile)
    assert await a.ask("b", "slow", b"second") == b"done"


async def test_a_connection_with_the_old_key_closes_before_its_idle_timeout(sealed):
    a = await calling(sealed)
    b = sealed.lives["b"].cluster
    assert b.statistics().streams == 1
    await soon(a.keys.install, NEW)
    await soon(a.keys.use, NEW)
    await trio.sleep(IDLE_SECONDS / 3)
    assert b.statistics().streams == 0
