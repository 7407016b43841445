"""The pauses of the accept loop after errors, on a listener that is always readable."""

import errno
from itertools import pairwise

import pytest
import trio

from trio_gossip_transports._sockets.accept import Accepter


class Listener:
    """A listening socket that fails with each of its errors, and is then broken."""

    def __init__(self, errors):
        self._errors = [*errors, errno.EBADF]
        self.attempts = []

    def accept(self):
        self.attempts.append(trio.current_time())
        raise OSError(self._errors.pop(0), "made up")


@pytest.fixture
def pauses_after(monkeypatch, autojump_clock):
    async def pauses_after(errors):
        await trio.sleep(1000)  # at zero, a deadline would pass for a duration
        listener = Listener(errors)
        with pytest.raises(OSError, match="made up"):
            await Accepter(listener, trio.Event()).accept()
        return [later - earlier for earlier, later in pairwise(listener.attempts)]

    async def wait_readable(_):
        await trio.lowlevel.checkpoint()

    monkeypatch.setattr(trio.lowlevel, "wait_readable", wait_readable)
    return pauses_after


async def test_the_pause_doubles_up_to_a_second_and_is_logged_once(pauses_after, caplog):
    errors = [errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EIO] * 2
    doubling = [0.005 * 2**step for step in range(8)]
    assert await pauses_after(errors) == pytest.approx([*doubling, 1.0, 1.0])
    assert len(caplog.messages) == 1


async def test_the_error_of_one_connection_does_not_delay_the_next(pauses_after, caplog):
    assert await pauses_after([errno.ECONNABORTED, errno.EPERM]) == [0, 0]
    assert caplog.messages == []
