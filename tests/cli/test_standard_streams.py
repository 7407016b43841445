"""A slow or absent reader of standard error blocks nothing, and dropped output is counted."""

from __future__ import annotations

import fcntl
import io
import logging
import os
import re
import sys
import threading

import pytest

from trio_gossip.cli import standard_streams
from trio_gossip.cli.standard_streams import (
    WAITING_BYTES_MAX,
    NonblockingOutput,
    nonblocking_stderr,
)

LINES = [b"%06d %s\n" % (number, b"x" * 91) for number in range(30_000)]


@pytest.fixture
def pipe(tmp_path):
    """Provide a small named pipe, which a reader can reopen."""
    path = tmp_path / "pipe"
    os.mkfifo(path)
    with open_reader(path) as reader:
        writer = os.open(path, os.O_WRONLY)
        fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, 4096)
        yield path, reader, writer
        os.close(writer)


def read_until(reader, last):
    lines = [reader.readline()]
    while lines[-1] != last:
        lines.append(reader.readline())
    return lines


def open_reader(path):
    """Open the pipe for reading without waiting for a writer."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    os.set_blocking(descriptor, True)
    return open(descriptor, "rb")


@pytest.mark.long
def test_lines_dropped_on_overflow_are_replaced_by_their_count(pipe):
    _, reader, writer = pipe
    output = NonblockingOutput(writer)
    for line in LINES:
        output.write(line)
    found = read_until(reader, LINES[100])  # frees space in the pipe
    output.write(b"after\n")
    found += read_until(reader, b"after\n")
    number = 0
    for line in found[:-1]:
        missing = re.fullmatch(rb"trio-gossip: (\d+) lines were dropped here: .+\n", line)
        assert missing or line == LINES[number]
        number += int(missing[1]) if missing else 1
    assert number == len(LINES)
    assert WAITING_BYTES_MAX - 100 <= sum(map(len, found)) <= WAITING_BYTES_MAX + 10_000


def test_a_failed_write_is_retried_with_the_next_line(pipe):
    """A write fails when the disk is full or the reader has disconnected."""
    path, reader, writer = pipe
    output = NonblockingOutput(writer)
    reader.close()
    output.write(b"one\n")
    output.write(b"two\n")
    with open_reader(path) as reader:
        output.write(b"three\n")
        assert read_until(reader, b"three\n") == [b"one\n", b"two\n", b"three\n"]
    output.write(b"four\n")
    assert not output.finish()


@pytest.mark.parametrize("reads", [True, False])
def test_finish_waits_for_a_reader_only_until_the_flush_timeout(pipe, monkeypatch, reads):
    monkeypatch.setattr(standard_streams, "FLUSH_SECONDS", 60.0 if reads else 0.0)
    _, reader, writer = pipe
    output = NonblockingOutput(writer)
    for line in LINES[:1000]:
        output.write(line)
    found = []
    reading = threading.Thread(target=lambda: found.extend(read_until(reader, LINES[999])))
    if reads:
        reading.start()
    assert output.finish() == reads
    if not reads:
        reading.start()
    reading.join()
    assert found == LINES[:1000]


def test_log_handlers_use_the_nonblocking_stderr_and_are_restored(monkeypatch):
    """The existing log handler and ``sys.stderr`` are restored afterwards."""
    errors = io.TextIOWrapper(io.BytesIO())
    monkeypatch.setattr(sys, "stderr", errors)
    handler = logging.StreamHandler(errors)
    monkeypatch.setattr(logging.root, "handlers", [handler])
    with nonblocking_stderr():
        assert handler.stream is sys.stderr
        assert isinstance(sys.stderr.buffer, NonblockingOutput)
    assert handler.stream is sys.stderr is errors
