"""Fuzz target for job messages from faulty members: the parser, the service and the board."""

import attrs

from tests.fuzz.steps import read_steps, step, timed
from tests.services.hosts import Hosts
from tests.services.jobs.boards import Boards
from trio_gossip.codec import DecodeError
from trio_gossip.services._jobs.job import JobSpec
from trio_gossip.services._jobs.record import TOKEN_MAX, JobRecord, Mark, PeriodStage, RunOutcome
from trio_gossip.services._jobs.schedule import Every
from trio_gossip.services._jobs.service import Jobs
from trio_gossip.services._jobs.wire import Absentee, Outvoted, Period, Row, encode, parse_untrusted
from trio_gossip.services.base import RequestRefusedError

PAUSES = (0.0, 0.1, 5.0, 60.0)
SPECS = (
    JobSpec("plain"),
    JobSpec("leased", majority_of=3),
    JobSpec("sticky", is_sticky=True),
    JobSpec("periodic", schedule=Every(10**6), again=True, catch_up=30),
)


def _cluster():
    """Return three boards that have agreed on the runners of all jobs."""
    world = Boards("me", "a", "b", outvoted_limit=300.0)
    for board in world.boards.values():
        for spec in SPECS[:-1]:
            board.offer(spec, world.now)
    for name, view in world.views.items():
        world.show(name, view)
    world.offer(SPECS[-1], *world.boards)
    world.exchange(rounds=4)
    return world


def _with_entries(world, source, chunk):
    """Return a valid message with three bytes of ``chunk`` per entry: job, flags and token.

    They also make up the job's record.
    """
    message = parse_untrusted(world.message(source, "me"))
    names = list(world.boards[source].jobs)
    entries = [
        (names[job % len(names)], Row(flags, token, Period(token & 0x0F, job << 56)))
        for job, flags, token in zip(chunk[::3], chunk[1::3], chunk[2::3], strict=False)
    ]
    head = world.boards["me"].tables.peers[source].replica.head + 1
    fence = TOKEN_MAX if len(chunk) % 3 else 255
    records = {name: _record(row) for name, row in entries if row.token & 0x10}
    changes = {"rows": entries, "records": records}
    return encode(attrs.evolve(message, base=0, upto=head, head=head, fence=fence, **changes))


def _record(row):
    flags, token, (serial, start) = row
    period = start >> 30 * (flags & 1) + 7
    mark = Mark(
        period, token, PeriodStage(flags % 5), serial, crashes=flags, due=token, schedule=serial
    )
    return JobRecord(token, epoch=serial, resume=period >> 1, counted=period >> serial, mark=mark)


def job_messages(data):
    """Feed messages to a member that has jobs of all kinds.

    The op selects whether the chunk is raw or becomes the entries of a valid message (1 bit), the
    sender (1 bit), the delay since the previous message (2 bits), whether it arrives on a stream (1
    bit), and whether the member's job functions then return (1 bit).
    """
    world, hosts = _cluster(), Hosts()
    board = world.boards["me"]
    service = Jobs(board, lambda: world.now, 0.1, lambda: None)
    hosts.attach("me", service)
    hosts.services.update(a=None, b=None)
    for op, chunk in read_steps(data):
        source = "b" if op & 2 else "a"
        payload = _with_entries(world, source, chunk[:90]) if op & 1 else chunk[:1000]
        hosts.now = world.now = world.now + PAUSES[op >> 2 & 3]
        try:
            message = timed(parse_untrusted, payload)
            assert parse_untrusted(encode(message)) == message
        except DecodeError:
            pass
        try:
            timed(service.answer_untrusted if op & 16 else service.news_untrusted, payload, source)
        except RequestRefusedError:
            assert op & 16
        timed(service.handle_timeout)
        assert hosts.hosts["me"].deadline > hosts.now, "the service would spin"
        for job in list(board.running) if op & 32 else ():
            if job.is_stopping and not job.is_busy:
                board.release(job)
        duty = world.duties["me"]
        assert duty.advance(world.now) > 0, "the call would spin"
        if duty.is_due:
            duty.begin(world.now)
            duty.end(world.now, RunOutcome.SUCCEEDED)
        parse_untrusted(world.message("me", source))  # its own messages stay valid


def job_seeds():
    """Yield the name and bytes of each seed input."""
    world = _cluster()
    world.boards["a"].offer(JobSpec("new", tag="role=worker"), world.now)
    world.boards["a"].decide(world.now)
    yield "datagram", step(0, world.message("a", "me"))
    yield "stream", step(16, world.message("a", "me"))
    yield "relay", step(0, world.message("a", "b"))
    message = parse_untrusted(world.message("a", "me"))
    waits = [Outvoted(seconds, (Absentee("far", "c"),)) for seconds in (100, 0)]
    yield "wait", b"".join(step(4, encode(attrs.evolve(message, outvoted=wait))) for wait in waits)
    yield "records", step(33, b"".join(bytes((3, flags, 0x93)) for flags in range(5))) + step(45)
    for flags in (0, 3, 7, 15, 31, 47, 67, 195):
        entries = b"".join(bytes((job, flags, 200)) for job in range(len(SPECS)))
        yield f"flags{flags}", step(33, entries) + step(35 | 8, entries + b"\0") + step(33 | 12)
