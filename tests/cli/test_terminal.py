"""Line input and output with slow readers and writers, and the signals that stop a process."""

from __future__ import annotations

import fcntl
import io
import os
import signal
import sys

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import wait_all_tasks_blocked

from trio_gossip.cli.terminal import DEBOUNCE_SECONDS, LineOutput, LineSplitter, Stop

# -- line input -------------------------------------------------------------------------


@pytest.mark.long
@given(st.lists(st.binary(max_size=8).map(lambda chunk: chunk.replace(b"\r", b"")), max_size=20))
def test_line_splitting_does_not_depend_on_chunk_boundaries(chunks):
    whole = b"".join(chunks)
    splitter = LineSplitter()
    found = [line for chunk in chunks for line in splitter.feed(chunk)] + splitter.feed(b"\n")
    assert found == [line for line in whole.split(b"\n") if line]


@pytest.mark.parametrize(
    ("chunks", "lines"),
    [
        ([b"one\r\ntwo\r\n"], [b"one", b"two"]),
        ([b"1234\r\n", b"123", b"4\r", b"\n"], [b"1234", b"1234"]),
        ([b"12345", b"6789\nnext\n"], [None, b"next"]),
        ([b"12345\nnext\n"], [None, b"next"]),
        ([b"one\ntwo"], [b"one"]),
    ],
)
def test_a_line_over_the_limit_is_skipped(chunks, lines):
    splitter = LineSplitter(limit=4)
    assert [line for chunk in chunks for line in splitter.feed(chunk)] == lines


def test_an_unterminated_line_uses_bounded_memory():
    splitter = LineSplitter(limit=4)
    for _ in range(100):
        splitter.feed(b"123")
        assert len(splitter._rest) <= 6
    assert splitter.feed(b"\n") == [None]
    assert splitter.feed(b"\n") == []


# -- line output ------------------------------------------------------------------------

PIPE_BYTES = 4096


class Pipe:
    def __init__(self) -> None:
        self.reader, self.writer = os.pipe()
        fcntl.fcntl(self.writer, fcntl.F_SETPIPE_SZ, PIPE_BYTES)

    def close(self) -> None:
        for descriptor in (self.reader, self.writer):
            os.close(descriptor)

    def read_lines(self, count: int) -> list[bytes]:
        data = b""
        while data.count(b"\n") < count:
            data += os.read(self.reader, 65536)
        return data.splitlines()


@pytest.fixture
def pipe():
    pipe = Pipe()
    yield pipe
    pipe.close()


def never(error: Exception) -> None:
    raise AssertionError("a write failed unexpectedly") from error


@pytest.mark.parametrize("blocking", [True, False])
async def test_an_interrupted_line_is_completed_before_the_next_line(pipe, blocking):
    """Output continues after a signal has interrupted a write."""
    os.set_blocking(pipe.writer, blocking)
    output = LineOutput(pipe.writer, never)
    long = "x" * (3 * PIPE_BYTES)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(output.write_line, long)
        await trio.lowlevel.wait_readable(pipe.reader)  # the write has started and cannot finish
        nursery.cancel_scope.cancel()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(output.write_line, "after")
        lines = await trio.to_thread.run_sync(pipe.read_lines, 2)
    assert lines == [long.encode(), b"after"]


async def test_a_line_is_written_in_the_terminal_encoding(pipe, monkeypatch):
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(io.BytesIO(), "latin-1"))
    await LineOutput(pipe.writer, never).write_line("mün東")
    assert pipe.read_lines(1) == [b"m\xfcn\\u6771"]


async def test_a_full_pipe_does_not_hold_up_other_tasks(pipe):
    output = LineOutput(pipe.writer, never)
    done = trio.Event()

    async def write() -> None:
        await output.write_line("x" * (3 * PIPE_BYTES))
        done.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        for _ in range(100):
            await trio.lowlevel.checkpoint()  # would never return if the write blocked this thread
        assert not done.is_set()
        assert len(await trio.to_thread.run_sync(pipe.read_lines, 1)) == 1
    assert done.is_set()


@pytest.mark.parametrize("count", [1, 40], ids=["one part", "several parts"])
async def test_a_reader_that_comes_back_gets_whole_lines_again(tmp_path, count):
    """As after a full disk: the first failure is reported, and the partial line is completed."""
    os.mkfifo(tmp_path / "pipe")
    reader = os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK)
    writer = os.open(tmp_path / "pipe", os.O_WRONLY | os.O_NONBLOCK)
    fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    errors = []
    output = LineOutput(writer, errors.append)
    pieces = ["x" * (2 * PIPE_BYTES)] * count
    async with trio.open_nursery() as nursery:
        nursery.start_soon(output.write_pieces, pieces)
        await trio.lowlevel.wait_readable(
            reader
        )  # the start is written, and is lost with the reader
        os.close(reader)
    assert output.failure is None
    assert [await output.write_line("nobody hears it") for _ in range(3)] == [False] * 3
    assert isinstance(output.failure, BrokenPipeError)
    assert errors == [errors[0]]
    reader = os.open(tmp_path / "pipe", os.O_RDONLY)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(output.write_line, "after")
        data = b""
        while not data.endswith(b"after\n"):
            data += await trio.to_thread.run_sync(os.read, reader, 65536)
    assert set(data.removesuffix(b"\nafter\n")) == {ord("x")}
    assert data.count(b"x") >= len("".join(pieces)) - PIPE_BYTES
    assert output.failure is None
    os.close(reader)
    os.close(writer)


async def test_a_lone_surrogate_is_written_escaped(pipe):
    output = LineOutput(pipe.writer, never)
    await output.write_line("a\udcffb")
    assert pipe.read_lines(1) == [rb"a\udcffb"]


# -- signals ----------------------------------------------------------------------------

PAUSES = [(0.0, False), (DEBOUNCE_SECONDS / 2, False), (DEBOUNCE_SECONDS * 2, True)]


@pytest.mark.parametrize(("pause", "forced"), PAUSES)
async def test_a_second_signal_forces_a_stop_only_after_the_debounce_time(
    mock_clock, pause, forced
):
    """``timeout -s INT`` signals its child and then the group, which must not force exit code 1."""
    stop = Stop()
    async with stop.on_signals() as nursery:
        signal.raise_signal(signal.SIGTERM)
        await stop.asked.wait()
        assert not stop.forced
        mock_clock.jump(pause)
        signal.raise_signal(signal.SIGINT)
        await wait_all_tasks_blocked()
        assert (stop.forced, nursery.cancel_scope.cancel_called) == (forced, forced)


@pytest.mark.parametrize(("pause", "forced"), [(0.9, False), (1.1, True)])
async def test_two_sigterms_within_a_second_count_as_one(mock_clock, pause, forced):
    stop = Stop()
    async with stop.on_signals():
        signal.raise_signal(signal.SIGTERM)
        await stop.asked.wait()
        mock_clock.jump(pause)
        signal.raise_signal(signal.SIGTERM)
        await wait_all_tasks_blocked()
    assert stop.forced == forced


async def test_a_signal_long_after_a_stop_request_forces_the_stop(mock_clock):
    stop = Stop()
    async with stop.on_signals() as nursery:
        stop.ask()
        mock_clock.jump(DEBOUNCE_SECONDS * 2)
        stop.ask()  # a second request does not reset the debounce timer
        signal.raise_signal(signal.SIGINT)
        await wait_all_tasks_blocked()
        assert stop.forced is True
        assert nursery.cancel_scope.cancel_called is True


async def test_a_signal_blocked_by_the_parent_is_still_handled():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    stop = Stop()
    async with stop.on_signals():
        signal.raise_signal(signal.SIGTERM)
        assert signal.SIGTERM not in signal.sigpending()
        await stop.asked.wait()
