"""``cluster.confirm`` returns only when every live member can read the writes, and always ends."""

import math
import pickle

import pytest
import trio

from tests.drivers import driver_of
from trio_gossip import MemberState, PeerUnreachableError, UnconfirmedError, open_member
from trio_gossip._runtime import confirm
from trio_gossip._runtime.store import table
from trio_gossip._runtime.streams import StreamTasks
from trio_gossip.services._expiring.channels import Sender
from trio_gossip.services._state.receipts import Receipts
from trio_gossip_transports import Key, Keyring
from trio_gossip_transports._encrypted import stream as encrypted

pytestmark = pytest.mark.long

HOSTS = ["a", "b", "c"]


class Kind:
    """One of the three kinds of keys, as "a" writes them."""

    def __init__(self, name):
        self.name = name

    def of(self, member):
        if self.name == "expiring":
            return member.expiring("keys", ttl=3600)
        return getattr(member, self.name)

    def get(self, member, key):
        return member.state.get(key, "a") if self.name == "state" else self.of(member).get(key)

    async def write(self, member, key, **options):
        self.of(member).set(key, b"v")
        await member.confirm(**options)

    async def fail_to_write(self, member, key, **options):
        with pytest.raises(UnconfirmedError) as caught:
            await self.write(member, key, **options)
        return caught.value.missing


@pytest.fixture(params=["shared", "state", "expiring"])
def kind(request):
    return Kind(request.param)


# The same receipts confirm the shared keys and the state.
EACH_PROTOCOL = pytest.mark.parametrize("kind", ["shared", "expiring"], indirect=True)


async def serve_with_quorum(name):
    async with open_member(name, join=HOSTS, quorum=HOSTS):
        await trio.sleep_forever()


def count_calls(monkeypatch, owner, name):
    calls = []
    method = getattr(owner, name)

    def counted(*args):
        calls.append(args)
        return method(*args)

    monkeypatch.setattr(owner, name, counted)
    return calls


# -- a healthy cluster --------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "has_key"), [("shared", True), ("state", False), ("expiring", True)], indirect=["kind"]
)
async def test_all_members_can_read_a_confirmed_write_or_deletion(gossip_network, kind, has_key):
    options = {"keyring": Keyring([Key.generate()])} if has_key else {}
    async with gossip_network.clusters(*HOSTS, **options) as (a, b, c):
        for pause in (0, 1, 20):  # the stream is new, is kept, and has been closed
            await trio.sleep(pause)
            await kind.write(a, "k")
            assert kind.get(b, "k") == kind.get(c, "k") == b"v"
            kind.of(a).delete("k")
            await a.confirm()
            assert kind.get(b, "k") is kind.get(c, "k") is None
        for member in (a, b, c):
            counters = member.statistics().engine.counters
            assert not [name for name in counters if "timed_out" in name or "dial_" in name]


async def test_concurrent_calls_share_one_round_trip(gossip_network, kind, monkeypatch):
    async with gossip_network.clusters("a", "b") as (a, b):
        await kind.write(a, "first")
        requests = count_calls(monkeypatch, Receipts, "_send")
        marks = count_calls(monkeypatch, Sender, "mark")
        async with trio.open_nursery() as nursery:
            for number in range(64):
                nursery.start_soon(kind.write, a, f"key-{number}")
        assert len(requests) + len(marks) == 1
        assert all(kind.get(b, f"key-{number}") for number in range(64))

        await a.confirm()
        await trio.sleep(30)
        assert len(requests) + len(marks) == 1


async def test_the_stream_is_kept_for_the_next_call_but_not_for_long(gossip_network):
    shared = Kind("shared")
    async with gossip_network.clusters("a", "b") as (a, _):
        await trio.sleep(5)
        quiet = a.statistics().streams
        for _ in range(3):
            await shared.write(a, "k")
            await trio.sleep(1)
            assert a.statistics().streams == quiet + 1
        await trio.sleep(a.config.stream_timeout / 2)
        assert a.statistics().streams == quiet


@pytest.mark.parametrize("is_full", [False, True])
async def test_a_request_on_a_kept_stream_needs_its_task_only_if_the_socket_is_full(
    gossip_network, monkeypatch, is_full
):
    shared = Kind("shared")
    async with gossip_network.clusters("a", "b", keyring=Keyring([Key.generate()])) as (a, _):
        await trio.sleep(5)
        await shared.write(a, "first")
        if is_full:  # the encrypted stream keeps the request, and waits for an empty write
            monkeypatch.setattr(encrypted, "send_nowait", lambda _, data: data)
        performed = count_calls(monkeypatch, StreamTasks, "_perform")
        await shared.write(a, "second", timeout=1)
        writes = [action.data for _, action, _ in performed if not action.more]
        assert writes == ([b""] if is_full else [])


async def test_a_call_waits_for_a_slow_peer_and_a_cancelled_one_harms_no_other(
    gossip_network, kind
):
    async with gossip_network.clusters("a", "b") as (a, b):
        await kind.write(a, "first")

        async def give_up():
            with trio.move_on_after(0.05) as scope:
                await kind.write(a, "cancelled")
            assert scope.cancelled_caught

        with gossip_network.slow(0.1):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(give_up)
                await kind.write(a, "k")
                assert kind.get(b, "k") == b"v"


async def test_a_write_spreads_although_the_call_beside_it_is_cancelled_at_once(gossip_network):
    expiring = Kind("expiring")
    async with gossip_network.clusters("a", "b") as (a, b):
        await expiring.write(a, "first")
        batch = driver_of(a).features.confirmer._join()
        expiring.of(a).set("k", b"v")
        driver_of(a).features.confirmer._leave(batch)
        await trio.sleep(0.05)
        assert expiring.get(b, "k") == b"v"


async def test_a_timeout_of_zero_confirms_only_what_is_confirmed(gossip_network, kind):
    async with gossip_network.clusters("a", "b") as (a, _):
        assert list(await kind.fail_to_write(a, "k", timeout=0)) == ["b"]
        await a.confirm(timeout=math.inf)
        await a.confirm(timeout=0)


async def test_a_newcomer_that_is_the_only_peer_gets_the_earlier_writes(gossip_network, kind):
    async with gossip_network.cluster("a") as a:
        for number in range(1000):
            kind.of(a).set(f"key-{number}", bytes(900))

        async def join():
            async with open_member("new", join=["a"]):
                await trio.sleep_forever()

        async with trio.open_nursery() as nursery:
            gossip_network.set_faults(latency=0.02)
            nursery.start_soon(join)
            await a.wait_member("new")
            await a.confirm()
            assert len(kind.of(gossip_network.cluster_of("new")).items()) == 1000
            nursery.cancel_scope.cancel()


async def count_waiting(changes):
    """Count the keys that a watch has at this instant. A member that starts refuses reads."""
    count = 0
    with trio.move_on_after(1e-9):
        async for _ in changes:
            count += 1
    return count


async def test_a_call_does_not_wait_for_a_newcomer_to_fetch_the_settled_keys(gossip_network, kind):
    async with gossip_network.clusters("a", "b") as (a, _):
        for number in range(1000):
            kind.of(a).set(f"key-{number}", bytes(900))
        await a.confirm()

        async def join():
            async with open_member("new", join=["a"]):
                await trio.sleep_forever()

        async with trio.open_nursery() as nursery:
            gossip_network.set_faults(latency=0.02)
            nursery.start_soon(join)
            await a.wait_member("new")
            await kind.write(a, "k")
            with kind.of(gossip_network.cluster_of("new")).changes("key-") as changes:
                assert await count_waiting(changes) < 1000
            nursery.cancel_scope.cancel()


async def test_a_wire_format_without_keys_has_nothing_to_confirm(gossip_network):
    async with gossip_network.clusters("a", "b", wire="memberlist") as (a, _):
        await a.confirm(timeout=0)


# -- peers that fail ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "fault"), [("shared", "pause"), ("expiring", "isolate")], indirect=["kind"]
)
async def test_the_default_timeout_outlasts_a_silent_peer(gossip_network, kind, fault):
    async with gossip_network.clusters(*HOSTS) as (a, b, _):
        await kind.write(a, "first")
        with getattr(gossip_network, fault)("c"):
            missing = await kind.fail_to_write(a, "k", timeout=1)
            assert missing == {"c": "has not responded"}
            await kind.write(a, "k")
            assert a.member("c").state is MemberState.FAILED
            assert kind.get(b, "k") == b"v"


@EACH_PROTOCOL
async def test_a_peer_that_crashes_or_leaves_is_not_awaited(gossip_network, kind):
    async with gossip_network.clusters(*HOSTS, "d") as (a, b, _, d):
        await kind.write(a, "first")
        await gossip_network.crash("c")
        await kind.write(a, "second", timeout=2)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(d.leave)
            await kind.write(a, "third", timeout=2)
        assert kind.get(b, "third") == b"v"


async def test_a_peer_that_restarts_during_a_call_is_asked_again(gossip_network, kind):
    async with gossip_network.clusters(*HOSTS) as (a, _, _):
        await kind.write(a, "first")
        pause = gossip_network.pause("c")

        async def restart():
            await trio.sleep(0.1)
            await gossip_network.crash("b")
            await gossip_network.restart("b", join="a")
            pause.end()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(restart)
            await kind.write(a, "k")
            await gossip_network.cluster_of("b").wait_ready()
            assert kind.get(gossip_network.cluster_of("b"), "k") == b"v"


@EACH_PROTOCOL
async def test_one_cut_link_fails_every_call_until_it_heals(gossip_network, kind):
    async with gossip_network.clusters(*HOSTS) as (a, _, c):
        await kind.write(a, "first")
        with gossip_network.cut("a", "c"), gossip_network.cut("c", "a"):
            for key in ("second", "third"):
                assert list(await kind.fail_to_write(a, key)) == ["c"]
        await a.confirm()
        assert kind.get(c, "second") == b"v"


@EACH_PROTOCOL
async def test_a_response_costs_the_same_however_many_calls_wait(gossip_network, kind, monkeypatch):
    async with gossip_network.clusters(*HOSTS) as (a, _, _):
        await kind.write(a, "first")
        looks = count_calls(monkeypatch, confirm.Confirmer, "_find_gaps")
        async with trio.open_nursery() as nursery:
            with gossip_network.pause("c"):
                for number in range(100):
                    nursery.start_soon(kind.write, a, f"key-{number}")
                    await trio.sleep(0.005)
        assert len(looks) < 500


async def test_a_call_beyond_the_limit_raises_at_once(gossip_network, monkeypatch):
    monkeypatch.setattr(confirm, "CALLS_MAX", 1)
    shared = Kind("shared")
    async with gossip_network.clusters("a", "b") as (a, _):
        async with trio.open_nursery() as nursery:
            with gossip_network.pause("b"):
                nursery.start_soon(shared.write, a, "first")
                await trio.sleep(0.1)
                assert "too many calls" in (await shared.fail_to_write(a, "second"))["a"]
        await a.confirm()
        assert a.statistics().engine.counters["confirm_crowded"] == 1


@EACH_PROTOCOL
async def test_a_member_whose_peers_have_all_vanished_warns_once(gossip_network, kind, caplog):
    async with gossip_network.clusters("a", "b") as (a, _):
        with gossip_network.isolate("a"):
            await a.wait_member("b", state="failed")
            await kind.write(a, "first")
            await kind.write(a, "second")
        assert caplog.text.count("confirm vouches for writes that only this member has") == 1


# -- peers that refuse --------------------------------------------------------------------


async def test_a_full_peer_fails_the_call_at_once_and_not_after_the_cure(gossip_network):
    shared = Kind("shared")
    async with (
        gossip_network.cluster("a") as a,
        gossip_network.cluster("b", join="a", state_records_max=2, state_owner_records_max=2) as b,
    ):
        await shared.write(a, "first")
        await shared.write(a, "second")
        with trio.fail_after(1):
            assert "its state is full" in (await shared.fail_to_write(a, "third"))["b"]
        a.shared.delete("first")
        await a.confirm()
        assert b.shared.get("third") == b"v"


@pytest.mark.parametrize("wrong", ["a", "b"])
@pytest.mark.parametrize("ahead", [3600, -50 * 365 * 86400])
async def test_a_wrong_clock_fails_no_call_for_per_member_keys(gossip_network, wrong, ahead):
    async with gossip_network.clusters("a", "b") as (a, b):
        gossip_network.set_clock(wrong, ahead)
        a.state.set("k", b"v")
        await a.confirm()
        assert b.state.get("k", "a") == b"v"
        a.state.delete("k")
        await a.confirm()
        assert b.state.get("k", "a") is None


async def test_a_peer_without_room_for_expiring_keys_fails_the_call_at_once(gossip_network):
    expiring = Kind("expiring")
    async with (
        gossip_network.cluster("a") as a,
        gossip_network.cluster("b", join="a", expiring_records_max=1),
    ):
        await expiring.write(a, "first")
        await expiring.write(a, "second")
        with trio.fail_after(1):
            missing = await expiring.fail_to_write(a, "third")
        assert missing == {"b": "has no room for expiring keys"}


async def test_a_peer_whose_features_have_not_arrived_is_not_taken_for_a_bare_engine(
    gossip_network, monkeypatch
):
    monkeypatch.setattr("trio_gossip._runtime.expiring.mesh.Mesh.capabilities", 0)
    expiring = Kind("expiring")
    async with gossip_network.clusters("a", "b") as (a, b):
        await expiring.write(a, "k")
        assert expiring.get(b, "k") == b"v"


# -- the store ----------------------------------------------------------------------------


@EACH_PROTOCOL
async def test_a_call_waits_out_a_locked_store_and_its_write_survives_a_crash(gossip_network, kind):
    async with gossip_network.cluster("a", store="keys.db") as a:
        gossip_network.lock_store("a").end_after(3)
        assert "has not saved them" in (await kind.fail_to_write(a, "k", timeout=1))["a"]
        await a.confirm()
        await gossip_network.crash("a")
        await gossip_network.restart("a")
        assert kind.get(gossip_network.cluster_of("a"), "k") == b"v"


async def test_after_a_lock_a_call_waits_for_all_transactions(gossip_network, monkeypatch):
    monkeypatch.setattr(table, "BATCH_BYTES_MAX", 1)
    async with gossip_network.cluster("a", store="keys.db") as a:
        gossip_network.lock_store("a").end_after(3)
        for number in range(5):
            a.shared.set(f"key-{number}", b"v")
        await a.confirm()
        await gossip_network.crash("a")
        await gossip_network.restart("a")
        assert len(gossip_network.cluster_of("a").shared.items()) == 5


# -- leaving ------------------------------------------------------------------------------


async def test_a_handler_confirms_during_the_drain(gossip_network, kind):
    async with gossip_network.clusters("a", "b") as (a, b):

        @a.answers("write")
        async def write(_):
            await trio.sleep(1)
            assert not a.is_ready
            await kind.write(a, "k")
            return kind.get(b, "k")

        async def leave():
            await trio.sleep(0.5)
            await a.leave()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(leave)
            assert await b.ask("a", "write") == b"v"


async def test_after_a_leave_only_unconfirmed_writes_raise(gossip_network, kind):
    async with gossip_network.clusters(*HOSTS) as (a, b, _):
        await kind.write(b, "k")
        await b.leave()
        await b.confirm()

        kind.of(a).set("k", b"v")
        await a.leave()
        with pytest.raises(UnconfirmedError, match="a has left"), trio.fail_after(1):
            await a.confirm()


async def test_a_member_confirms_again_after_it_has_rejoined(gossip_network, kind):
    async with gossip_network.clusters("a", "b") as (a, b):
        await kind.write(a, "first")
        await a.leave()
        await a.join(["b"])
        await kind.write(a, "k")
        assert kind.get(b, "k") == b"v"


# -- quorum -------------------------------------------------------------------------------


async def test_a_writer_confirms_nothing_on_the_lease_of_a_majority_that_has_left(gossip_network):
    kind = Kind("state")
    async with gossip_network.clusters(*HOSTS, quorum=HOSTS) as (a, b, c):
        await kind.write(a, "first")
        await c.leave()
        await kind.write(a, "with a majority")
        await b.leave()
        assert a.is_ready, "the lease must still run"
        with trio.fail_after(10):
            missing = await kind.fail_to_write(a, "k", timeout=math.inf)
        assert "quorum" in missing["a"]


async def test_a_writer_that_has_lost_its_quorum_raises_before_the_timeout(gossip_network):
    kind = Kind("expiring")
    async with gossip_network.clusters(*HOSTS, quorum=HOSTS) as (a, _, _):
        await kind.write(a, "first")
        with gossip_network.isolate("a"), trio.fail_after(10):
            missing = await kind.fail_to_write(a, "k", timeout=math.inf)
        assert "no quorum" in missing["a"]


@EACH_PROTOCOL
async def test_a_member_that_is_left_out_has_stopped_serving(gossip_network, kind):
    async with gossip_network.clusters(*HOSTS, quorum=HOSTS) as (a, _, c):
        await kind.write(a, "first")
        with gossip_network.isolate("c"):
            await kind.write(a, "k")
            assert not c.is_ready


async def test_a_restarted_majority_outwaits_the_lease_of_a_member_that_it_does_not_know(
    gossip_network,
):
    kind = Kind("expiring")
    async with gossip_network.programs(serve_with_quorum, *HOSTS) as (_, _, c):
        await trio.sleep(10)
        with gossip_network.isolate("c"):
            for name in "ab":
                await gossip_network.crash(name)
            async with trio.open_nursery() as nursery:
                for name in "ab":
                    nursery.start_soon(gossip_network.restart, name)
            await kind.write(gossip_network.cluster_of("a"), "k")
            assert not c.is_ready


async def test_a_writer_that_regains_its_quorum_outwaits_the_leases_of_the_other_side(
    gossip_network,
):
    kind = Kind("shared")
    async with gossip_network.programs(serve_with_quorum, *HOSTS) as (a, _, c):
        await kind.write(a, "first")
        with gossip_network.isolate("a"):
            await trio.sleep(60)
        with gossip_network.isolate("c"):
            await gossip_network.crash("b")
            await gossip_network.restart("b")
            await a.wait_ready()
            assert c.is_ready
            await kind.write(a, "k")
            assert not c.is_ready


@EACH_PROTOCOL
async def test_no_write_is_confirmed_while_a_peer_knows_a_member_that_the_writer_does_not(
    gossip_network, kind
):
    async with gossip_network.clusters("a", "b", quorum=["b"]) as (a, _):
        await kind.write(a, "first")
        firewall = gossip_network.firewall(streams=True, target="a")
        async with gossip_network.cluster("new", join="b", quorum=["b"]) as new:
            assert a.member("new") is None
            missing = await kind.fail_to_write(a, "k", timeout=0.2)
            assert missing == {"b": "lists other members than this one does"}
            firewall.end()
            await a.confirm()
            await new.wait_ready()
            assert kind.get(new, "k") == b"v"


@EACH_PROTOCOL
async def test_a_serving_member_that_admit_hides_from_the_writer_fails_every_call(
    gossip_network, kind
):
    def admit(candidate):
        return candidate.name != "hidden"

    async with (
        gossip_network.cluster("b", quorum=["b"]),
        gossip_network.cluster("a", join="b", quorum=["b"], admit=admit) as a,
    ):
        await kind.write(a, "first")
        async with gossip_network.cluster("hidden", join="b", quorum=["b"]):
            assert "lists other members" in (await kind.fail_to_write(a, "k"))["b"]


def test_the_error_names_each_member_and_can_be_pickled():
    error = pickle.loads(pickle.dumps(UnconfirmedError({"c": "is late", "b": "is full"})))
    assert isinstance(error, PeerUnreachableError)
    assert error.missing == {"b": "is full", "c": "is late"}
    assert str(error) == "the writes are not confirmed: b is full; c is late"
