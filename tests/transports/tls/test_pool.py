"""The pool of packet connections alone, on streams in memory that need no handshake."""

import errno

import pytest
import trio
from trio.testing import memory_stream_pair, wait_all_tasks_blocked

from tests.transports.tls_helpers import at, hello
from trio_gossip.transport import Packet, Refused
from trio_gossip_transports._tls.packets import inbox, table
from trio_gossip_transports._tls.packets.link import QUEUE_PACKETS_MAX, WRITE_SECONDS, frame
from trio_gossip_transports._tls.packets.pool import (
    BACKOFF_SECONDS,
    BACKOFF_SECONDS_MAX,
    DIAL_SECONDS,
    GRACE_SECONDS,
    HELLO_SECONDS,
    IDLE_SECONDS,
    LIFE_SECONDS,
    PacketPool,
)

MOMENT = 0.01
B = at("b")


class Connection(trio.abc.Stream):
    """The pool's end of a connection. The test plays the peer on ``far``."""

    def __init__(self, name):
        self._near, self.far = memory_stream_pair()
        self.peer_names = (name,)
        self.written = b""
        self.is_closed = False
        self.before_write = trio.lowlevel.checkpoint
        self.after_read = trio.lowlevel.checkpoint

    def limit_silence(self, seconds):
        assert seconds == WRITE_SECONDS

    async def send_all(self, data):
        await self.before_write()
        self.written += data

    async def wait_send_all_might_not_block(self):
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes=None):
        data = await self._near.receive_some(max_bytes)
        await self.after_read()
        return data

    async def aclose(self):
        self.is_closed = True


class Bench:
    """A pool whose dials first run ``before_dial``, and then succeed."""

    def __init__(self):
        self.pool = PacketPool(self._dial, 7000)
        self.before_dial = trio.lowlevel.checkpoint
        self.dials = 0
        self.opened = []

    async def _dial(self, address, name):
        self.dials += 1
        await self.before_dial()
        self.opened.append(Connection(address.host))
        return self.opened[-1]

    async def send(self, data=b"x", to=B):
        self.pool.send(data, to, to.host)
        await wait_all_tasks_blocked()

    async def accept(self, host="b", first=None):
        connection = Connection(host)
        await connection.far.send_all(hello() if first is None else first)
        self.pool.adopt(connection, at(host, 50_000))
        await wait_all_tasks_blocked()
        return connection

    @property
    def counts(self):
        return self.pool.statistics()


@pytest.fixture
async def bench(autojump_clock):
    await trio.sleep(10_000)  # at zero, a deadline would pass for a duration
    bench = Bench()
    await wait_all_tasks_blocked()
    yield bench
    await bench.pool.aclose()


async def refuse():
    raise ConnectionRefusedError(errno.ECONNREFUSED, "refused")


async def break_stream():
    raise trio.BrokenResourceError


async def assert_closes_after(seconds, connection):
    await trio.sleep(seconds - MOMENT)
    assert not connection.is_closed
    await trio.sleep(2 * MOMENT)
    assert connection.is_closed


async def test_an_accepted_connection_carries_packets_both_ways_and_is_counted(bench):
    connection = await bench.accept(first=hello(7001) + frame(b"early"))
    await connection.far.send_all(frame(b"late"))
    await bench.send(b"out", at("b", 7001))
    counts = bench.counts
    assert (counts.packets_sent, counts.bytes_sent, counts.packets_dropped) == (1, 3, {})
    assert (counts.packets_received, counts.bytes_received, counts.inbox) == (2, 9, 2)
    assert (counts.opened, counts.accepted, counts.links) == (0, 1, 1)
    assert connection.written == frame(b"out")
    expected = [Packet(data, at("b", 7001)) for data in (b"early", b"late")]
    assert bench.pool.inbox.receive_nowait() == expected


async def test_the_backoff_doubles_up_to_its_limit_and_ends_when_the_peer_connects(bench):
    bench.before_dial = refuse
    await bench.send()
    for dials, seconds in enumerate([0.25, 0.5, 1, 2, 4, 5, 5], 1):
        await trio.sleep(seconds - MOMENT)
        await bench.send()
        assert bench.dials == dials
        await trio.sleep(2 * MOMENT)
        await bench.send()
    assert bench.counts.dropped == {"unreachable": 8, "resting": 7}
    assert bench.pool.refusals_nowait() == [Refused(B)]
    await bench.accept()
    assert bench.counts.links == 1


async def test_a_hanging_dial_keeps_the_newest_packets_and_ends_without_a_refusal(bench):
    bench.before_dial = trio.sleep_forever
    for _ in range(QUEUE_PACKETS_MAX + 1):
        bench.pool.send(b"x", B, "b")
    await trio.sleep(DIAL_SECONDS - MOMENT)
    assert bench.counts.dropped == {"queue_full": 1}
    await trio.sleep(2 * MOMENT)
    assert bench.counts.dropped == {"queue_full": 1, "unreachable": QUEUE_PACKETS_MAX}
    assert bench.pool.refusals_nowait() == []


async def test_the_dialling_side_closes_an_idle_connection_first(bench):
    await bench.send()
    accepted = await bench.accept("c")
    [dialled] = bench.opened
    assert dialled.written == hello(7000) + frame(b"x")
    await assert_closes_after(IDLE_SECONDS, dialled)
    await assert_closes_after(GRACE_SECONDS - MOMENT, accepted)
    assert (bench.counts.closed, bench.counts.links) == ({"idle": 2}, 0)


async def test_arriving_packets_keep_a_connection_open_for_its_lifetime(bench):
    await bench.send()
    [dialled] = bench.opened
    pause = IDLE_SECONDS * 5 / 6
    for _ in range(round(LIFE_SECONDS / pause) - 1):
        await trio.sleep(pause)
        await dialled.far.send_all(frame(b"x"))
    await assert_closes_after(pause, dialled)


@pytest.mark.parametrize(
    ("age", "after_read", "reason", "is_resting"),
    [
        (BACKOFF_SECONDS_MAX - MOMENT, trio.lowlevel.checkpoint, "ended", True),
        (BACKOFF_SECONDS_MAX + MOMENT, trio.lowlevel.checkpoint, "ended", False),
        (BACKOFF_SECONDS_MAX + MOMENT, break_stream, "broken", True),
    ],
)
async def test_only_a_clean_end_of_an_old_connection_allows_a_dial_at_once(
    bench, age, after_read, reason, is_resting
):
    await bench.send()
    await trio.sleep(age)
    bench.opened[0].after_read = after_read
    await bench.opened[0].far.aclose()
    await wait_all_tasks_blocked()
    assert bench.counts.closed == {reason: 1}
    await bench.send()
    assert bench.dials == (1 if is_resting else 2)
    await trio.sleep(BACKOFF_SECONDS + MOMENT)
    await bench.send(b"again")
    assert bench.opened[1].written.endswith(frame(b"again"))


async def test_a_write_that_stalls_or_breaks_closes_its_connection(bench):
    stalled, broken = await bench.accept("b"), await bench.accept("c")
    stalled.before_write = trio.sleep_forever
    broken.before_write = break_stream
    for host in "cbb":
        await bench.send(to=at(host))
    assert broken.is_closed
    await assert_closes_after(WRITE_SECONDS, stalled)
    assert bench.counts.closed == {"broken": 1, "stalled": 1}
    assert bench.counts.dropped == {"broken": 1}


async def test_a_connection_is_closed_unless_it_starts_with_a_hello_in_time(bench):
    for first in (b"\x02ab", b"\x01a", b"\x01abc"):
        assert (await bench.accept(first=frame(first))).is_closed
    await assert_closes_after(HELLO_SECONDS, await bench.accept(first=hello()[:-1]))
    assert (bench.counts.closed, bench.counts.links) == ({"no_hello": 4}, 0)


async def test_renewing_closes_every_connection_except_a_dial_in_progress(bench):
    await bench.send()
    old = [*bench.opened, await bench.accept("c"), await bench.accept("d", first=b"\0")]
    may_connect = trio.Event()
    bench.before_dial = may_connect.wait
    await bench.send(b"waiting", at("e"))
    bench.pool.renew()
    may_connect.set()
    await wait_all_tasks_blocked()
    assert [connection.is_closed for connection in old] == [True] * 3
    assert bench.opened[1].written.endswith(b"waiting")
    assert not bench.opened[1].is_closed


async def test_a_dial_beyond_the_limit_evicts_the_least_recently_used(bench, monkeypatch):
    monkeypatch.setattr(table, "LINKS_MAX", 2)
    for host in "bcbd":
        await trio.sleep(1)
        await bench.send(to=at(host))
    assert [connection.is_closed for connection in bench.opened] == [False, True, False]
    assert bench.counts.closed == {"evicted": 1}


@pytest.mark.parametrize(("hosts", "evicted"), [("bccc", 1), ("bcde", 0)])
async def test_a_host_over_its_limit_evicts_only_itself(bench, monkeypatch, hosts, evicted):
    monkeypatch.setattr(table, "ACCEPTED_MAX", 3)
    monkeypatch.setattr(table, "ACCEPTED_PER_HOST_MAX", 2)
    accepted = []
    for host in hosts:
        await trio.sleep(1)
        accepted.append(await bench.accept(host))
    assert [connection for connection in accepted if connection.is_closed] == [accepted[evicted]]


async def test_a_full_inbox_pauses_reading_and_loses_nothing(bench, monkeypatch):
    monkeypatch.setattr(inbox, "INBOX_PACKETS_MAX", 2)
    await bench.accept(first=hello() + b"".join(frame(b"%d" % number) for number in range(5)))
    for batch in ([b"0", b"1"], [b"2", b"3"], [b"4"]):
        assert [packet.data for packet in await bench.pool.inbox.receive()] == batch
        await wait_all_tasks_blocked()
