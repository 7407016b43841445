"""The ways in which a member's process can exit, and the events that its peers see."""

import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.process.forked import run_forked
from trio_gossip import MemberFailed, MemberLeft, start_member

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"

IMPORTS = """
import asyncio, multiprocessing, os, signal, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from trio_gossip import Config, LocalProtocolError
from trio_gossip import open_member, start_member
"""

HEAD = """
signal.alarm(60)
name, seed = sys.argv[1:]
start = partial(start_member, name, "127.0.0.1:0", join=[seed])

def block(work):
    async def main():
        async with open_member(name, "127.0.0.1:0", join=[seed]):
            work()
            await asyncio.sleep(60)
    asyncio.run(main())

def signal_when_idle(number):
    # The signal arrives in another thread, so that nothing wakes the main one.
    def send():
        while sys._current_frames()[threading.main_thread().ident].f_code.co_name != "select":
            pass
        signal.pthread_kill(threading.get_ident(), number)
    threading.Thread(target=send).start()

def fork(function):
    child = os.fork()
    if not child:
        signal.alarm(30)
        function()
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0

def run_child(function):
    child = multiprocessing.get_context("fork").Process(target=function)
    child.start()
    return child
"""

LEFT, FAILED = MemberLeft, MemberFailed
TERM = -signal.SIGTERM

PROGRAMS = {
    "forgotten": ("start()", LEFT, 0),
    "forgotten readers": (
        """
cluster = start()
for each in (cluster, cluster.within(60)):
    threading.Thread(target=list, args=(each.events(),)).start()
ThreadPoolExecutor().submit(list, cluster.events())
""",
        LEFT,
        0,
    ),
    "handlers": (
        """
cluster = start(tags={"is": name}, config=Config.lan(name=name, drain_timeout=1))
begun = threading.Barrier(3)

def hold(_=None):
    begun.wait()
    time.sleep(60)

cluster.answers("hold")(hold)
own = partial(cluster.run_while_owner, "hold", hold, tag=f"is={name}")
for call in (partial(cluster.ask, name, "hold"), own):
    threading.Thread(target=call, daemon=True).start()
begun.wait()
""",
        LEFT,
        0,
    ),
    "handler in a loop that has stopped": (
        """
async def hold(_):
    loop.stop()
    await asyncio.sleep(60)

async def main():
    config = Config.lan(name=name, drain_timeout=1)
    async with open_member(name, "127.0.0.1:0", join=[seed], config=config) as cluster:
        cluster.answers("hold")(hold)
        await cluster.ask(name, "hold")

loop = asyncio.new_event_loop()
task = loop.create_task(main())
loop.run_forever()
""",
        LEFT,
        0,
    ),
    "exit": ("with start(): sys.exit(3)", LEFT, 3),
    "error": ("with start(): 1 / 0", FAILED, 1),
    "killed": ("start(); signal.raise_signal(signal.SIGKILL)", FAILED, -signal.SIGKILL),
    "ctrl-c": ("start(); signal.raise_signal(signal.SIGINT)", LEFT, -signal.SIGINT),
    "ctrl-c under asyncio": ("block(partial(signal.raise_signal, 2))", LEFT, -signal.SIGINT),
    "sigterm": ("start(); signal.raise_signal(signal.SIGTERM)", LEFT, TERM),
    "sigterm under asyncio": ("block(partial(signal_when_idle, signal.SIGTERM))", LEFT, TERM),
    "sigterm, main thread at its end": (
        """
def is_main_thread_asleep():
    with open(f"/proc/self/task/{os.getpid()}/stat") as stat:
        return stat.read().rpartition(") ")[2].startswith("S")

def send():
    threading.main_thread().join()
    # CPython leaves a handler pending if its signal comes just before the thread blocks on a lock.
    while not is_main_thread_asleep():
        pass
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(60)
start()
threading.Thread(target=send).start()
""",
        LEFT,
        TERM,
    ),
    "forks during calls": (
        """
def call_all():
    calls = (
        cluster.members, cluster.events, cluster.keys.list, lambda: next(events),
        lambda: cluster.ping(name), lambda: cluster.state.get("x"), lambda: cluster.broadcast(b""),
    )
    for call in calls:
        try:
            call()
        except RuntimeError as error:
            assert "parent process" in str(error)
        else:
            raise AssertionError("a call in a forked child must raise")
    cluster.close()

def call_for_ever():
    with suppress(LocalProtocolError):  # the program has ended
        while True:
            cluster.members()
            cluster.statistics()

cluster = start()
events = cluster.events()
for each in (partial(list, events), call_for_ever):
    threading.Thread(target=each, daemon=True).start()
for _ in range(20):
    fork(call_all)
""",
        LEFT,
        0,
    ),
    "forks during the first start": (
        """
class Finder:
    def find_spec(self, module, *_):
        if module == "trio_gossip._api.blocking.proxies":
            loading.set()

loading = threading.Event()
sys.meta_path.insert(0, Finder())
threading.Thread(target=start).start()
loading.wait()
fork(lambda: start_member("child", "127.0.0.1:0").close())
""",
        LEFT,
        0,
    ),
    "child": ("child = run_child(start); child.join(); sys.exit(child.exitcode)", LEFT, 0),
    "child that is terminated": (
        """
def run_member():
    with start():
        ready.set()
        time.sleep(60)
ready = multiprocessing.get_context("fork").Event()
child = run_child(run_member)
ready.wait()
child.terminate()
child.join()
sys.exit(-child.exitcode)
""",
        LEFT,
        signal.SIGTERM if sys.version_info < (3, 13) else 255,  # it prints the interrupt and exits
    ),
}


@pytest.mark.long
@pytest.mark.usefixtures("unmeasured_children")
def test_each_kind_of_process_exit_gives_the_expected_event_and_exit_code():
    def run(name):
        return run_forked(IMPORTS, HEAD + PROGRAMS[name][0], name, str(a.local.address))

    ends = {}
    with start_member("a", HERE) as a, a.events() as events:
        with ThreadPoolExecutor(len(PROGRAMS)) as pool:
            ended = dict(zip(PROGRAMS, pool.map(run, PROGRAMS), strict=True))
        errors = {name: each.stderr for name, each in ended.items()}
        while len(ends) < len(PROGRAMS):
            event = next(events)
            if isinstance(event, MemberLeft | MemberFailed):
                ends[event.member.name] = type(event), ended[event.member.name].returncode
    assert ends == {name: (end, code) for name, (_, end, code) in PROGRAMS.items()}, errors
    if sys.version_info >= (3, 13):
        assert "KeyboardInterrupt" in errors.pop("child that is terminated")
    quiet = {name: text for name, text in errors.items() if "sigterm" in name or "child" in name}
    assert not any(quiet.values()), quiet
