"""Regression tests for attacks on unencrypted clusters, each with its defence."""

import random
import struct

import pytest

from tests.engine.bench import CODEC, Bench, address_of, alive, bench_of_three
from tests.engine.clusters import STRANGER, active, cluster, forge
from tests.engine.exchanging import record, refusal_of
from trio_gossip._model.addresses import Address
from trio_gossip._model.events import MemberFailed, MessageReceived
from trio_gossip._model.failures import RefusalReason
from trio_gossip._model.members import INCARNATION_JUMP_MAX
from trio_gossip.codec._services import GAP_RECOVERY_SERVICE
from trio_gossip.codec.messages import (
    Ack,
    Alive,
    Announce,
    Broadcast,
    Dead,
    Leave,
    MessageChunk,
    MessageOpen,
    Ping,
    ServiceNews,
    Suspect,
    SyncEnd,
    SyncMembers,
    SyncOpen,
)
from trio_gossip.engine._context import ANSWERS_MAX
from trio_gossip.engine._core import UNKNOWN_PACKETS_PER_SECOND
from trio_gossip.engine._messaging.sequence import JUMP_MAX


def packets(world, seconds):
    before = sum(process.packets_sent for process in world.processes.values())
    world.run(seconds)
    return sum(process.packets_sent for process in world.processes.values()) - before


@pytest.mark.long
def test_conflicting_forged_addresses_do_not_cause_a_packet_loop():
    """Two forged packets must not keep two healthy members busy indefinitely."""
    world = cluster("x", "y")
    forge(world, "x", alive("z", 7))
    forge(world, "y", alive("z", 7, address=Address("h-z-too", 1)))
    forge(world, "x", alive("w", 7, address=address_of("x")))
    forge(world, "y", alive("w", 7, address=address_of("y")))
    assert packets(world, 10.0) < 400
    assert world.processes["x"].engine.member("w") is None, "no other name may claim our address"


def test_two_processes_with_one_name_do_not_cause_a_refutation_storm():
    world = cluster("x", "twin")
    one = world.processes.pop("twin")
    world.start("twin", address=Address("h-twin-2", 7946))
    forge(world, "twin", alive("twin", 1_800_000_000, address=one.address), source=one.address)
    assert packets(world, 10.0) < 500


def test_a_member_refutes_forged_claims_at_the_largest_incarnation_jump():
    """An alive claim far ahead and a higher dead claim must not remove a member forever."""
    world = cluster("x", "y", "v")
    start = world.processes["v"].engine.local.incarnation
    far = start + INCARNATION_JUMP_MAX
    for name in ("x", "y"):
        forge(world, name, alive("v", far), Dead(far + INCARNATION_JUMP_MAX, "v", "z"))
    assert world.run_until(world.agree, 60.0)


def test_a_forged_incarnation_does_not_block_a_later_join_under_that_name():
    world = cluster("x", "y")
    for name in ("x", "y"):
        forge(world, name, alive("new", 2**40))
    world.start("new")
    world.join("new", "x")
    assert world.run_until(world.agree, 60.0)


def test_a_forged_voucher_does_not_take_over_a_live_members_name():
    """A forged voucher must not permanently take the name of a live member."""
    world = cluster("x", "y", "v")
    incarnation = world.processes["v"].engine.local.incarnation
    for name in ("x", "y"):
        forge(world, name, alive("v", incarnation + 1, address=STRANGER, vouched_by="y"))
    world.run(5.0)
    for name in ("x", "y"):
        held = world.processes[name].engine.member("v")
        assert held.address == address_of("v")


def test_one_forged_broadcast_does_not_silence_a_member():
    bench = Bench()
    bench.know("v")
    bench.receive(STRANGER, Broadcast("v", 2**62, 2**62, b""), Broadcast("v", 2, 1, b""))
    assert bench.count("broadcast_of_unknown") == 2
    bench.receive("v", Broadcast("v", 1, 1, b"first"))
    bench.receive(STRANGER, Broadcast("v", 1, 2**40, b"far"), Broadcast("u", 1, 1, b"unknown"))
    bench.receive("v", Broadcast("v", 1, 2, b"second"))
    bench.know("u")
    bench.receive("u", Broadcast("u", 1, 1, b"its own"))
    payloads = [event.payload for event in bench.seen(MessageReceived)]
    assert payloads == [b"first", b"second", b"its own"]


def test_an_address_stays_known_after_other_names_claim_and_release_it():
    bench = Bench()
    bench.know("y", "x")
    shared = address_of("y")
    bench.receive(
        STRANGER,
        alive("z", 1, address=shared),
        alive("u", 1, address=shared),
        Dead(1, "z", "z"),
        alive("z", 2, address=Address("h-elsewhere", 1)),
        Dead(1, "u", "u"),
    )
    table = bench.engine._context.table
    assert table.knows_address(shared)
    bench.receive("x", alive("u", 2, address=Address("h-elsewhere", 2)))
    assert table.name_at(shared) == "y"
    bench.wait(0.0)
    bench.receive("x", Dead(1, "y", "y"))
    bench.wait(31.0)
    assert not table.knows_address(shared)


@pytest.mark.long
def test_responses_to_one_packet_are_bounded_and_piggyback_updates_once():
    """Without a limit, one packet with a spoofed source causes 131 KB and 433 ms of work."""
    bench = Bench()
    for number in range(200):
        bench.receive("x", alive(f"n{number}", meta=b"m" * 400))
    bench.know("a")
    bench.clear()
    bench.receive("a", *(Ping(number, "me", "a") for number in range(60)))
    assert len(bench.messages(Ack, to="a")) == ANSWERS_MAX
    assert sum(sent.size > 100 for sent in bench.sent) <= 1
    bench.clear()
    bench.receive("a", *(Leave(number, 1, "a") for number in range(60)))
    assert len(bench.sent) <= ANSWERS_MAX
    bench.receive("a", *(Dead(10 + number, "me", "a") for number in range(60)))
    assert bench.engine.local.incarnation <= 10 + ANSWERS_MAX


@pytest.mark.long
def test_many_due_timers_are_handled_over_several_turns():
    bench = Bench()
    for number in range(300):
        bench.receive("x", alive(f"n{number}"), Dead(1, f"n{number}", f"n{number}"))
    bench.wait(29.9)
    assert bench.engine.statistics().members == 301
    bench.now = bench.engine.next_deadline + 0.05
    bench.do("handle_timeout")
    assert 301 - 64 <= bench.engine.statistics().members < 301
    bench.wait(1.0)
    assert bench.engine.statistics().members == 1


def test_a_stream_of_tiny_frames_is_refused():
    """Without a limit, one read of 64 KiB blocks the engine for 102 ms."""
    bench = Bench()
    exchange = bench.accept()
    opening = CODEC.encode_frame(MessageOpen("s", "me", 1000))
    data = opening + CODEC.encode_frame(MessageChunk(b"x")) * 100
    bench.do("exchange_received", exchange, data)
    assert refusal_of(bench, exchange).reason == RefusalReason.MALFORMED
    assert bench.count("frame_frames_too_small") == 1


def test_push_pull_bounds_buffered_tables_and_refuses_duplicate_members():
    bench = Bench(members_max=100)
    opening = SyncOpen("peer", address_of("peer"), False)
    chunk = SyncMembers([record(f"n{number}") for number in range(100)])
    held = [bench.accept() for _ in range(4)]
    for exchange in held:
        bench.frames(exchange, opening, chunk)
    fifth = bench.accept()
    bench.frames(fifth, opening, chunk)
    assert refusal_of(bench, fifth).reason == RefusalReason.BUSY
    bench.wait(bench.config.stream_timeout + 0.1)
    assert bench.engine._components.push_pull.held == 0
    doubled = bench.accept()
    records = [record("peer"), record("g"), record("g")]
    bench.frames(doubled, opening, SyncMembers(records), SyncEnd(3))
    assert refusal_of(bench, doubled).reason == RefusalReason.MALFORMED
    assert bench.engine._components.push_pull.responders == 0


def test_unknown_accusers_do_not_count_as_confirmations():
    bench = Bench()
    bench.know("a", "b", "c", "d")
    for accuser in ("ghost1", "ghost2", "ghost3", "ghost4"):
        bench.receive(STRANGER, Suspect(1, "a", accuser))
    assert bench.count("accuser_unknown") == 3
    bench.receive("b", Suspect(1, "a", "b"))
    bench.answer("b", "c", "d")
    bench.wait(30.0)
    (event,) = bench.seen(MemberFailed)
    assert set(event.accusers) == {"ghost1", "b", "me"}


def test_a_first_hand_claim_over_the_jump_limit_causes_no_request_loop():
    """Requests and responses must not loop at network speed."""
    world = cluster("x", "v")
    engine = world.processes["v"].engine
    engine._components.refutation.raise_incarnation(
        engine.local.incarnation + 2 * INCARNATION_JUMP_MAX
    )
    world.do("v", "handle_timeout")
    assert packets(world, 5.0) < 200
    assert active(world, "x") == {"x", "v"}


@pytest.mark.history(150, quick=0)
def test_traffic_settles_after_random_forged_messages(gossip_seed):
    """Search at random for pairs of responses that trigger each other endlessly."""
    rng = random.Random(f"rest {gossip_seed}")
    names = ("x", "y", "v")
    world = cluster(*names, seed=gossip_seed, push_pull_interval=1e6, rejoin_interval=1e6)
    addresses = [*map(address_of, names), STRANGER, Address("h-other", 1)]
    jumps = (-1, 0, 1, 2, 2**32, 2**32 + 1, 2**33, 2**33 + 1, 2**40, 2**44, 2**44 + 1, 2**46)
    for _ in range(12):
        subject = rng.choice((*names, "z"))
        base = world.processes["v"].engine.local.incarnation
        incarnation = min(max(1, base + rng.choice(jumps)), 2**62)
        claims = (
            alive(
                subject,
                incarnation,
                address=rng.choice(addresses),
                vouched_by=rng.choice(["", "y"]),
            ),
            Suspect(incarnation, subject, rng.choice(names)),
            Dead(incarnation, subject, rng.choice((*names, subject))),
            Leave(7, incarnation, subject),
            Ping(7, rng.choice(names), subject),
        )
        forge(world, rng.choice(names), rng.choice(claims), source=rng.choice(addresses))
        world.run(rng.choice((0.0, 0.1, 1.0)))
    world.run(20.0)
    # At their busiest, probes of two peers with ping-reqs and updates take a few packets per second
    # for each member.
    assert packets(world, 10.0) < 600


def lies_about_one(world, rng):
    """Forge claims with evenly rising incarnations, sent to their subject, its peers, or both."""
    names = list(world.processes)
    step = rng.choice((1, 2**32, 2**33, 2**40, 2**44))
    top = world.processes["v"].engine.local.incarnation
    is_chased = rng.random() < 0.5
    for _ in range(rng.randint(1, 90)):
        if is_chased:  # accuse it at the largest jump from its current incarnation
            top = world.processes["v"].engine.local.incarnation
        top = min(2**62, top + rng.choice((0, 1, step - 1, step)))
        accuser = rng.choice(names)
        claim = rng.choice((alive("v", top), Suspect(top, "v", accuser), Dead(top, "v", accuser)))
        source = rng.choice((*map(address_of, names), STRANGER))
        forge(world, "v" if is_chased else rng.choice(names), claim, source=source)
        world.run(rng.choice((0.0, 0.0, 0.1)))


def outage(world, rng):
    """Pause or restart the subject of the lies or members that believed them, or add a member."""
    what = rng.choice(("nothing", "pause", "restart", "newcomer", "others restart"))
    seconds = rng.choice((0.5, 5.0, 40.0, 130.0))
    if what == "pause":
        world.pause("v")
        world.run(seconds)
        world.resume("v")
    elif what == "newcomer":
        world.start("new")
        world.join("new", rng.choice(("x", "v")))
    elif what != "nothing":
        gone = ("v",) if what == "restart" else ("x", "y")
        for name in gone:
            world.crash(name)
        world.run(seconds)
        for name in gone:
            world.start(name)
            world.join(name, "x" if what == "restart" else "v")


@pytest.mark.history(60, quick=0)
def test_a_live_member_recovers_from_random_forged_claims(gossip_seed):
    """This also holds if peers have only a tombstone for the member, or have forgotten it."""
    rng = random.Random(f"back {gossip_seed}")
    times = {"gossip_to_dead_time": 2.0, "reap_time": 20.0, "tombstone_time": 60.0}
    world = cluster("x", "y", "v", seed=gossip_seed, **times)
    lies_about_one(world, rng)
    outage(world, rng)
    assert world.run_until(world.agree, 60.0)


@pytest.mark.long
def test_packets_from_unknown_peers_are_rate_limited_without_blocking_members():
    """Decoding such a packet can take up to 0.4 ms.

    At 20,000 packets a second that leaves no time for acks, and live members are suspected.
    """
    bench = Bench()
    bench.know("a")
    taken = int(UNKNOWN_PACKETS_PER_SECOND)
    for _ in range(taken + 4):  # the first packet of `a` also came from an unknown peer
        bench.receive(STRANGER, Ping(1, "nobody", "who"))
    assert bench.count("packet_over_rate") == 5
    bench.receive("a", Suspect(10, "me", "a"))
    assert bench.engine.local.incarnation > 10, "a member's accusation must still be refuted"
    bench.wait(0.5)
    for _ in range(taken):
        bench.receive(STRANGER, Ping(1, "nobody", "who"))
    assert bench.count("packet_over_rate") == 5 + taken // 2


# -- broadcasts with a forged origin ---------------------------------------------------------------


def delivered(world, name):
    return [event.payload for event in world.processes[name].seen(MessageReceived)]


@pytest.mark.long
@pytest.mark.parametrize("refuted", [0, 3])
@pytest.mark.parametrize("counter", [2, 1024, JUMP_MAX])
def test_a_forged_broadcast_does_not_block_the_origins_later_broadcasts(counter, refuted):
    """Otherwise peers drop the member's later broadcasts for their lower counter or epoch."""
    world = cluster("x", "y", "v")
    engine = world.processes["v"].engine
    epoch = engine.local.incarnation
    for _ in range(refuted):
        world.do("v", "update_meta", b"%d" % engine.local.incarnation)
    world.do("v", "broadcast", b"before")
    world.run(5.0)
    forged = Broadcast("v", epoch + refuted, counter, b"forged")
    world.inject("x", CODEC.pack([CODEC.encode(forged)]), STRANGER)
    world.run(5.0)
    for number in range(3):
        world.do("v", "broadcast", b"%d" % number)
        world.run(5.0)
    for name in ("x", "y"):
        assert delivered(world, name) == [b"before", b"forged", b"0", b"1", b"2"]


def gap_request(epoch, first, mask):
    return ServiceNews(GAP_RECOVERY_SERVICE, struct.pack(">BQQQ", 0, epoch, first, mask))


OURS = {
    "an echo": Broadcast("me", 10, 2, b"x"),
    "an earlier epoch": Broadcast("me", 9, 99, b"x"),
    "an incarnation that we never had": Broadcast("me", 11, 1, b"x"),
    "an announcement": Announce("me", 10, 1, 5000),
    "a gap request": gap_request(10, 1, 0b11),
    "an empty gap request": gap_request(10, 99, 0),
}
OTHERS = {
    "a broadcast": Broadcast("me", 10, 3, b"x"),
    "an announcement": Announce("me", 10, 3, 5000),
    "a gap request": gap_request(10, 1, 0b100),
}


def broadcaster():
    """Return a bench that has sent two broadcasts."""
    bench = bench_of_three()
    for _ in range(2):
        bench.do("broadcast", b"x")
    return bench


@pytest.mark.parametrize("message", OURS.values(), ids=OURS.keys())
def test_own_broadcast_numbers_already_used_or_of_other_epochs_are_ignored(message):
    bench = broadcaster()
    bench.receive("a", message)
    assert bench.engine.local.incarnation == 10
    assert bench.count("broadcast_outnumbered") == 0


@pytest.mark.parametrize("message", OTHERS.values(), ids=OTHERS.keys())
def test_an_own_broadcast_number_not_yet_used_starts_a_new_epoch(message):
    bench = broadcaster()
    bench.receive("a", message)
    assert bench.count("broadcast_outnumbered") == 1
    bench.do("broadcast", b"later")
    bench.wait(3.0)
    assert {each.incarnation for each in bench.messages(Alive)} == {11}
    [later] = {(m.epoch, m.counter) for m in bench.messages(Broadcast) if m.payload == b"later"}
    assert later == (11, 3)


def test_new_epochs_caused_by_foreign_broadcast_numbers_are_rate_limited():
    bench = broadcaster()
    for number in range(100):
        bench.receive("a", Broadcast("me", bench.engine.local.incarnation, 99 + number, b"x"))
        bench.wait(0.01)
    rounds = 1.0 / bench.config.gossip_interval
    assert 1 < bench.count("broadcast_outnumbered") <= rounds + 1


def test_a_new_epoch_counts_toward_the_refutation_limit_per_packet():
    bench = broadcaster()
    accusations = [Dead(10 + number, "me", "a") for number in range(ANSWERS_MAX)]
    bench.receive("a", *accusations, Broadcast("me", 10, 99, b"x"))
    assert bench.count("broadcast_outnumbered") == 0
    bench.receive("a", Broadcast("me", 10, 99, b"x"))
    assert bench.count("broadcast_outnumbered") == 1


def test_a_forged_broadcast_does_not_revive_a_leaving_member():
    bench = broadcaster()
    bench.do("leave", token=1)
    bench.receive("a", Broadcast("me", 10, 99, b"x"))
    bench.wait(bench.config.leave_linger + 1.0)
    bench.receive("a", Broadcast("me", 10, 99, b"x"))
    assert bench.engine.local.incarnation == 10
    assert not bench.messages(Alive, to=address_of("b"))


@pytest.mark.long
@pytest.mark.parametrize("refuted", [0, 3])
def test_a_forged_announcement_does_not_block_the_origins_later_broadcasts(refuted):
    """No peer relays such an announcement, so gossip alone never shows it to its alleged origin."""
    world = cluster("x", "y", "v")
    engine = world.processes["v"].engine
    epoch = engine.local.incarnation
    for _ in range(refuted):
        world.do("v", "broadcast", b"before")
        world.do("v", "update_meta", b"%d" % engine.local.incarnation)
    world.run(5.0)
    forged = Announce("v", epoch + refuted, JUMP_MAX, 5000)
    world.inject("x", CODEC.pack([CODEC.encode(forged)]), world.processes["y"].address)
    world.run(5.0)
    world.do("v", "broadcast", b"after")
    world.run(5.0)
    for name in ("x", "y"):
        assert delivered(world, name) == [b"before"] * refuted + [b"after"]
