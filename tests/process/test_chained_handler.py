"""A program that outlives a SIGTERM which its own handler has passed on is told why."""

import pytest

from tests.process.forked import run_forked

pytestmark = [pytest.mark.sockets, pytest.mark.long]

IMPORTS = """
import logging, os, signal, sys, threading, time, trio
from trio_gossip import open_member, start_member
from trio_gossip._process import chained_handler, signals
"""

HEAD = """
signal.alarm(50)
chained_handler.WARNING_SECONDS = 2
signals.OWN_HANDLER_SECONDS = 0.05

class Printer(logging.Handler):
    def emit(self, record):
        print(record.getMessage(), flush=True)
        os._exit(0)

logging.getLogger("trio_gossip.drain").addHandler(Printer("WARNING"))
arguments = dict(name="a", bind="127.0.0.1:0", leave_linger=0)

def hang():
    while True:
        time.sleep(0.01)

def terminate(then):
    def stop(*args):
        previous(*args)
        then()
    previous = signal.signal(signal.SIGTERM, stop)
    signal.raise_signal(signal.SIGTERM)
"""

PROGRAMS = {
    "threads that are not daemons: poller": """
start_member(**arguments)
threading.Thread(target=hang, name="poller").start()
terminate(sys.exit)
""",
    "its SIGTERM handler has not returned": "start_member(**arguments); terminate(hang)",
    "it is cleaning up after sys.exit()": """
start_member(**arguments)
try:
    terminate(sys.exit)
finally:
    hang()
""",
    "its members have left, but its own code has not ended": """
async def main():
    async with open_member(**arguments):
        terminate(lambda: None)
        await trio.sleep_forever()
try:
    trio.run(main)
finally:
    hang()
""",
}


@pytest.mark.parametrize("reason", PROGRAMS)
def test_the_warning_says_why_the_program_still_runs(reason):
    warning = run_forked(IMPORTS, HEAD + PROGRAMS[reason]).stdout
    assert warning.startswith("the program still runs 2 s after its own handler passed SIGTERM on")
    assert reason in warning


def test_a_program_that_ends_in_time_neither_gets_the_warning_nor_waits_for_it():
    code = "chained_handler.WARNING_SECONDS = 300; start_member(**arguments); terminate(sys.exit)"
    ended = run_forked(IMPORTS, HEAD + code)
    assert (ended.returncode, ended.stdout) == (0, "")
