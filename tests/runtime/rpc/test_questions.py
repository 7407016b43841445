"""RPC in virtual time: which member responds, and what happens to the other calls."""

import pytest
import trio

from trio_gossip import (
    AnswerError,
    LocalProtocolError,
    PeerUnreachableError,
    QuestionRefusedError,
)


@pytest.fixture
async def three_members(gossip_network):
    """Yield three members. Workers b and c record the calls that start or are cancelled."""
    async with gossip_network.clusters("a", "b", "c") as members:
        notes = []
        for worker in members[1:]:
            worker.update_tags({"role": "worker"})
            register_handlers(worker, notes)
        await gossip_network.run_for(1)
        yield (*members, notes)


def register_handlers(worker, notes):
    name = worker.local.name

    @worker.answers("slow", limit=2)
    async def slow(question):
        notes.append(f"{name} begins {question.payload.decode()}")
        try:
            await trio.sleep(10)
        except trio.Cancelled:
            notes.append(f"{name} stops {question.payload.decode()}")
            raise
        return f"{name} for {question.sender}".encode()

    @worker.answers("broken")
    async def broken(question):
        raise ValueError(f"no {question.payload.decode()}")


@pytest.mark.long
async def test_a_call_waits_for_a_slow_handler(gossip_network, three_members):
    a, *_ = three_members
    began = gossip_network.now
    assert await a.ask("b", "slow", b"1") == b"b for a"
    assert 10 <= gossip_network.now - began < 10.1


@pytest.mark.long
async def test_a_raising_or_unknown_handler_fails_only_its_own_call(three_members):
    a, *_ = three_members
    with pytest.raises(AnswerError, match="b: ValueError: no luck"):
        await a.ask("b", "broken", b"luck")
    with pytest.raises(QuestionRefusedError, match="no handler named 'other'"):
        await a.ask("b", "other")
    assert await a.ask("b", "slow") == b"b for a"


@pytest.mark.long
async def test_a_call_fails_immediately_when_the_server_crashes(
    gossip_network, three_members, nursery
):
    a, *_, notes = three_members

    async def kill():
        await trio.sleep(5)
        await gossip_network.crash("b")

    nursery.start_soon(kill)
    began = gossip_network.now
    with pytest.raises(PeerUnreachableError) as caught:
        await a.ask("b", "slow", b"1")
    assert gossip_network.now - began < 5.1
    assert caught.value.may_have_begun
    assert notes == ["b begins 1", "b stops 1"]


@pytest.mark.long
async def test_failure_detection_ends_a_call_across_a_partition(gossip_network, three_members):
    a, *_ = three_members
    began = gossip_network.now
    with gossip_network.partitioned({"a", "c"}, {"b"}), pytest.raises(PeerUnreachableError):
        await a.ask("b", "slow", b"1")
    assert gossip_network.now - began < 10
    await a.wait_member("b")
    assert await a.ask("b", "slow", b"2") == b"b for a"


@pytest.mark.long
async def test_cancelling_a_call_cancels_its_handler(gossip_network, three_members):
    a, *_, notes = three_members
    with trio.move_on_after(3):
        await a.ask("b", "slow", b"1")
    await gossip_network.run_for(0.1)
    assert notes == ["b begins 1", "b stops 1"]


@pytest.mark.long
async def test_ask_any_skips_busy_members_and_is_refused_when_all_are_busy(
    gossip_network, three_members, nursery
):
    a, *_, notes = three_members
    responses = []

    async def ask(number):
        responses.append(await a.ask_any("role=worker", "slow", str(number).encode()))

    for number in range(4):
        nursery.start_soon(ask, number)
    await gossip_network.run_for(1)
    assert sorted(note[0] for note in notes) == ["b", "b", "c", "c"]
    with pytest.raises(QuestionRefusedError, match="busy"):
        await a.ask_any("role=worker", "slow", b"5")
    await gossip_network.run_for(10)
    assert sorted(responses) == [b"b for a", b"b for a", b"c for a", b"c for a"]


@pytest.mark.long
async def test_ask_any_retries_after_a_crash_only_with_again_true(
    gossip_network, three_members, nursery
):
    a, *_, notes = three_members
    responses = []

    async def ask():
        responses.append(await a.ask_any("role=worker", "slow", b"1", again=True))
        with pytest.raises(PeerUnreachableError):
            await a.ask_any("role=worker", "slow", b"2")
        responses.append("gone")

    nursery.start_soon(ask)
    await gossip_network.run_for(5)
    await gossip_network.crash(first := notes[0][0])
    await gossip_network.run_for(11)
    second = {"b": "c", "c": "b"}[first]
    assert notes[0:3] == [f"{first} begins 1", f"{first} stops 1", f"{second} begins 1"]
    assert responses == [f"{second} for a".encode()]
    await gossip_network.crash(second)
    await gossip_network.run_for(1)
    assert responses[1:] == ["gone"]


@pytest.mark.long
async def test_ask_all_yields_responses_and_reports_missing_members(
    gossip_network, three_members, nursery
):
    a, *_ = three_members
    nursery.start_soon(a.ask, "c", "slow")
    responses = []

    async def kill():
        await trio.sleep(5)
        await gossip_network.crash("b")

    nursery.start_soon(kill)
    async with a.ask_all("role=worker", "slow") as replies:
        async for member, response in replies:
            responses.append((member, response))
    assert responses == [("c", b"c for a")]
    assert isinstance(replies.missing["b"], PeerUnreachableError)


@pytest.mark.long
async def test_an_idle_connection_is_closed_and_reopened_on_demand(gossip_network, three_members):
    a, b, *_ = three_members
    await a.ask("b", "slow")
    streams = b.statistics().streams
    await gossip_network.run_for(60)
    assert b.statistics().streams == streams - 1
    assert await a.ask("b", "slow") == b"b for a"


@pytest.mark.long
async def test_a_leaving_member_finishes_calls_in_progress(three_members, nursery):
    a, b, *_ = three_members

    async def leave():
        await trio.sleep(5)
        await b.leave()

    nursery.start_soon(leave)
    assert await a.ask("b", "slow") == b"b for a"


@pytest.mark.long
async def test_a_call_to_a_restarted_member_reconnects(gossip_network, three_members):
    a, *_, notes = three_members
    await a.ask("b", "slow")
    register_handlers(await gossip_network.restart("b"), notes)
    await gossip_network.wait_agreed()
    assert await a.ask("b", "slow") == b"b for a"


@pytest.mark.long
async def test_concurrent_large_requests_and_responses_all_arrive(
    gossip_network, three_members, nursery
):
    a, b, *_ = three_members

    @b.answers("echo")
    async def echo(question):
        return question.payload

    responses = []

    async def ask():
        responses.append(len(await a.ask("b", "echo", bytes(200_000))))

    for _ in range(100):
        nursery.start_soon(ask)
    await gossip_network.run_for(10)
    assert responses == [200_000] * 100


@pytest.mark.long
async def test_a_multi_megabyte_request_and_response_arrive_intact(three_members):
    a, b, *_ = three_members

    b.answers("turn")(reverse)
    payload = bytes(range(256)) * 4096 * 4
    assert await a.ask("b", "turn", payload) == payload[::-1]
    assert await b.ask("b", "turn", b"me") == b"em"


@pytest.mark.long
async def test_the_connection_limit_evicts_an_idle_caller_but_not_a_busy_caller(
    monkeypatch, three_members, nursery
):
    monkeypatch.setattr("trio_gossip._runtime.rpc.server.CALLERS_MAX", 1)
    monkeypatch.setattr("trio_gossip._runtime.rpc.server.RESERVED_PER_MEMBER", 0)
    a, _, c, _ = three_members
    assert await a.ask("b", "slow") == b"b for a"
    assert await c.ask("b", "slow") == b"b for c"
    nursery.start_soon(a.ask, "b", "slow")
    await trio.sleep(1)
    with pytest.raises(QuestionRefusedError, match="too many connections; try again"):
        await c.ask("b", "slow")


@pytest.mark.long
async def test_a_crash_of_the_caller_cancels_the_handler(gossip_network, three_members, nursery):
    *_, c, notes = three_members

    async def ask():
        with pytest.raises(LocalProtocolError, match="stopped"):
            await c.ask("b", "slow", b"1")

    nursery.start_soon(ask)
    await gossip_network.run_for(5)
    await gossip_network.crash("c")
    await gossip_network.run_for(0.1)
    assert notes == ["b begins 1", "b stops 1"]


@pytest.mark.long
async def test_invalid_calls_and_handler_registrations_are_rejected_locally(three_members):
    a, b, *_ = three_members
    for name, payload in (("", b""), ("a\nb", b""), ("slow", bytes(21 << 20))):
        with pytest.raises(LocalProtocolError):
            await a.ask("b", name, payload)
    with pytest.raises(LocalProtocolError, match="at least 1"):
        b.answers("none", limit=0)(print)
    with pytest.raises(LocalProtocolError, match="already"):
        b.answers("slow")(print)


@pytest.fixture
async def small(gossip_network):
    """Yield three members with limits of 100,000 bytes per request and 400,000 in total."""
    async with gossip_network.clusters("a", "b", "c", message_bytes_max=100_000) as members:
        await gossip_network.run_for(1)
        yield members


def counted(member, *names):
    return [member.statistics().engine.counters.get(name, 0) for name in names]


@pytest.mark.long
async def test_one_caller_cannot_use_the_whole_memory_budget(gossip_network, small, nursery):
    a, b, c = small
    b.answers("hold")(never)
    b.answers("size")(size_of)
    for _ in range(2):
        nursery.start_soon(a.ask, "b", "hold", bytes(100_000))
    await gossip_network.run_for(1)
    with pytest.raises(QuestionRefusedError, match="memory budget has no room"):
        await a.ask("b", "size", bytes(100_000))
    assert await c.ask("b", "size", bytes(100_000)) == b"100000"
    assert counted(b, "asked_full") == [1]


async def test_a_request_beyond_the_memory_budget_is_refused_immediately(
    gossip_network, small, nursery
):
    a, b, c = small
    b.answers("hold")(never)
    b.answers("size")(size_of)
    for caller in (a, a, c):
        nursery.start_soon(caller.ask, "b", "hold", bytes(100_000))
        await gossip_network.run_for(1)
    began = gossip_network.now
    with pytest.raises(QuestionRefusedError, match="budget has no room for 100000 more bytes"):
        await c.ask("b", "size", bytes(100_000))
    assert gossip_network.now - began < 0.002  # the rest of the request was not sent
    assert await c.ask("b", "size", b"short") == b"5"
    assert counted(b, "asked_full") == [1]


async def never(_):
    await trio.sleep_forever()


async def size_of(question):
    return str(len(question.payload)).encode()


@pytest.mark.long
async def test_a_large_payload_does_not_delay_small_calls(gossip_network, three_members, nursery):
    a, b, *_ = three_members
    b.answers("turn")(reverse)
    long = bytes(range(256)) * 40_000
    ended = []

    async def ask_long():
        assert await a.ask("b", "turn", long) == long[::-1]
        ended.append(gossip_network.now)

    for _ in range(2):
        nursery.start_soon(ask_long)
    while not ended:
        began = gossip_network.now
        assert await a.ask("b", "turn", b"me") == b"em"
        assert gossip_network.now - began < 0.005


@pytest.mark.long
async def test_large_payloads_are_interleaved_so_the_smallest_finishes_first(
    gossip_network, three_members, nursery
):
    a, b, *_ = three_members
    b.answers("size")(size_of)
    ended = []

    async def ask(size):
        ended.append(await a.ask("b", "size", bytes(size)))

    for size in (10_000_000, 9_000_000, 100_000):
        nursery.start_soon(ask, size)
        await trio.lowlevel.checkpoint()
    await gossip_network.run_for(10)
    assert ended == [b"100000", b"9000000", b"10000000"]


@pytest.mark.long
async def test_a_handler_that_always_raises_logs_only_one_traceback(three_members, caplog):
    a, b, *_ = three_members
    for _ in range(100):
        with pytest.raises(AnswerError, match="b: ValueError: no luck"):
            await a.ask("b", "broken", b"luck")
    assert [record.exc_info[0] for record in caplog.records if record.exc_info] == [ValueError]
    assert counted(b, "asked_raised") == counted(a, "ask_raised") == [100]


@pytest.mark.long
async def test_waiting_calls_get_free_slots_in_arrival_order(
    gossip_network, three_members, nursery
):
    a, _, c, notes = three_members
    ended = []

    async def ask(caller, number):
        payload = str(number).encode()
        await caller.ask_any("role=worker", "slow", payload, wait=True)
        ended.append((number, round(gossip_network.now - began)))

    began = gossip_network.now
    for number in range(10):
        nursery.start_soon(ask, (a, c)[number % 2], number)
        await gossip_network.run_for(0.1)
    await gossip_network.run_for(35)
    assert [number for number, _ in ended] == list(range(10))
    assert [at for _, at in ended] == [10, 10, 10, 10, 20, 20, 20, 20, 30, 30]
    assert len(notes) == 10, "each call must start exactly once"


@pytest.mark.long
async def test_a_waiting_call_gets_a_slot_when_a_worker_appears(gossip_network, nursery):
    async with gossip_network.clusters("a", "b") as (a, b):
        responses = []

        async def ask():
            responses.append(await a.ask_any("role=worker", "size", b"12", wait=True))

        nursery.start_soon(ask)
        await gossip_network.run_for(100)
        b.update_tags({"role": "worker"})
        await gossip_network.run_for(100)
        assert not responses
        b.answers("size")(size_of)
        await gossip_network.run_for(0.1)
        assert responses == [b"2"]


@pytest.mark.long
async def test_a_cancelled_waiting_call_leaves_its_slot_to_the_next_call(
    gossip_network, three_members, nursery
):
    a, _, c, notes = three_members
    for _ in range(4):
        nursery.start_soon(c.ask_any, "role=worker", "slow", b"first")
    await gossip_network.run_for(1)
    with trio.move_on_after(5):
        await a.ask_any("role=worker", "slow", b"given up", wait=True)
    with trio.move_on_after(15):
        await a.ask_any("role=worker", "slow", b"second", wait=True)
    assert sorted(note[9:] for note in notes if "begins" in note) == ["first"] * 4 + ["second"]


async def reverse(question):
    return question.payload[::-1]
