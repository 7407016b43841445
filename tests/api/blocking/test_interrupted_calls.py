"""An exception from a signal handler, at any moment of a call, leaves the member responsive."""

import faulthandler
import subprocess
import sys
from itertools import count

import pytest

from tests.interruptions import interrupt_at
from tests.project.files import ROOT
from trio_gossip import start_member


def interrupt_each_call(member):
    messages = member.subscribe("news")
    keys = member.expiring("keys", ttl=60)
    changes = keys.changes()
    member.answers("echo")(lambda _: b"")

    @member.answers("items")
    def _(question):
        yield b"item"

    def write():
        member.shared.set("key", b"value")

    def publish_and_receive():
        member.publish("news", b"")
        next(messages)

    def watch():
        keys.set("key", b"%d" % moment)
        next(changes)

    def stream():
        with member.stream("a", "items") as items:
            list(items)

    def ask_all():
        with member.ask_all({}, "echo") as replies:
            list(replies)

    for call in (write, member.flush_topics, publish_and_receive, watch, stream, ask_all):
        for moment in count():
            member.flush_topics()  # it needs the member's thread, and makes the next publish wait
            if not interrupt_at(moment, call):
                break
        assert moment > 5, call


@pytest.mark.long
@pytest.mark.sockets
def test_no_interruption_of_a_call_freezes_the_members_thread():
    # In a process of its own, because a frozen member would also keep this one from exiting.
    command = [sys.executable, "-m", "tests.api.blocking.test_interrupted_calls"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


if __name__ == "__main__":
    faulthandler.dump_traceback_later(120, exit=True)
    sys.setswitchinterval(1)  # so that the caller is still ahead when it is interrupted
    with start_member("a", "127.0.0.1:0", drain_timeout=1) as started:
        interrupt_each_call(started)
