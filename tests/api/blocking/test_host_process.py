"""Members in processes that fork without hooks, patch the clock, handle signals or lack POSIX."""

import asyncio
import gc
import math
import signal
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

import pytest

from tests.process.forked import run_forked
from trio_gossip import Config, open_member, start_member
from trio_gossip._util import real_clock

pytestmark = pytest.mark.sockets

HERE = "127.0.0.1:0"
SOON = 60
QUICK = Config.lan(name="any", leave_linger=0)

IMPORTS = """
import asyncio, atexit, ctypes, os, signal, sys, threading, time
from contextlib import suppress
from functools import partial
from tests.drivers import driver_of
from trio_gossip import Config, open_member, start_member
from trio_gossip._process import signals
"""

HEAD = """
signal.alarm(50)
name, seed = sys.argv[1:]
config = Config.lan(name=name, leave_linger=0, drain_timeout=300)
arguments = dict(name=name, bind="127.0.0.1:0", join=[seed], config=config)
terminate = partial(os.kill, os.getpid(), signal.SIGTERM)

def signal_during_drain(cluster, number):
    def send():
        while not driver_of(cluster).features.draining.has_begun:
            time.sleep(0.01)
        signal.pthread_kill(threading.main_thread().ident, number)
    threading.Thread(target=send, daemon=True).start()

def hold_a_call(cluster, release):
    begun = threading.Event()
    cluster.answers("hold")(lambda _: begun.set() or release.wait() and print("done"))
    cluster._thread.start(cluster._inside.ask, name, "hold")
    begun.wait()

async def hold_a_task(cluster):
    begun = asyncio.Event()
    @cluster.answers("hold")
    async def hold(_):
        begun.set()
        await asyncio.Event().wait()
    cluster._thread.start(cluster._inside.ask, name, "hold")
    await begun.wait()
"""

FORK_WITHOUT_HOOKS = """
cluster = start_member(**arguments)
events = cluster.events()
sys.setswitchinterval(1000)  # no thread may be asking for the GIL at the fork
time.sleep(0.01)
if child := ctypes.PyDLL(None).fork():
    sys.exit(os.waitpid(child, 0)[1] != 0)
signal.alarm(30)
for call in (cluster.members, partial(cluster.ping, name), partial(next, events)):
    try:
        call()
    except RuntimeError as error:
        print("parent process" in str(error), end=" ")
print(cluster.is_running, start_member(name, "127.0.0.1:0").is_running)
"""

WITHOUT_POSIX = """
import tempfile, trio
def missing(*_):
    raise NotImplementedError
asyncio.SelectorEventLoop.add_signal_handler = missing
nonblock = os.O_NONBLOCK
for each in (
    "geteuid getegid getgroups fork register_at_fork "
    "O_NONBLOCK O_NOCTTY O_DIRECTORY O_CLOEXEC"
).split():
    delattr(os, each)
del signal.pthread_kill, signal.SIGHUP, signal.SIGKILL, time.CLOCK_BOOTTIME
from trio_gossip_transports._keyring.file import read_keys, write_keys
from trio_gossip_transports._keyring.key import Key

async def main(path):
    async with open_member("sealed", "127.0.0.1:0", keyring=path, config=config) as cluster:
        print(len(cluster.members()))

with tempfile.TemporaryDirectory() as folder:
    path, keys = f"{folder}/keys", [Key.parse("A" * 43 + "=")]
    write_keys(path, keys)
    os.chmod(path, 0o666)  # the mode that Windows reports
    assert read_keys(path) == keys
    asyncio.run(main(path))
    start_member(**arguments, plain=True).close()
    os.O_NONBLOCK = nonblock  # later Pythons need it on Linux to remove the folder
"""

TERM, INT = -signal.SIGTERM, -signal.SIGINT

PROGRAMS = {
    "fork-without-hooks": (FORK_WITHOUT_HOOKS, 0, "True True True False True"),
    "without-posix": (WITHOUT_POSIX, 0, "1"),
    "sigint-in-the-loop": (
        """
async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, stop.set)
    async with open_member(**arguments):
        terminate()
        await stop.wait()
        print("stopped")
signals.OWN_HANDLER_SECONDS = 100
asyncio.run(main())
""",
        0,
        "stopped",
    ),
    "sigint-does-nothing": (
        """
signals.OWN_HANDLER_SECONDS = 0.05
signal.signal(signal.SIGINT, lambda *_: None)
with start_member(**arguments):
    terminate()
    time.sleep(100)
""",
        TERM,
        "",
    ),
    "sigint-ignored": (
        """
async def main():
    async with open_member(**arguments):
        terminate()
        await asyncio.sleep(100)
signal.signal(signal.SIGINT, signal.SIG_IGN)
asyncio.run(main())
""",
        TERM,
        "",
    ),
    "interrupt-is-caught": (
        """
atexit.register(print, "at exit")
import click
click.core.echo = lambda *_, **__: None  # no "Aborted!"
@click.command()
def main():
    with start_member(**arguments):
        terminate()
        time.sleep(100)
main([])
""",
        TERM,
        "at exit",
    ),
    "interrupt-is-caught-and-the-program-ends": (
        """
with suppress(KeyboardInterrupt), start_member(**arguments):
    terminate()
    time.sleep(100)
print("stopped")
""",
        0,
        "stopped",
    ),
    "sigterm-handler-in-c": (
        """
import faulthandler
faulthandler.register(signal.SIGTERM, open(os.devnull, "w"), all_threads=False)
with start_member(**arguments):
    signal.raise_signal(signal.SIGTERM)
""",
        0,
        "",
    ),
    "sigterm-during-drain": (
        """
release = threading.Event()
with start_member(**arguments) as cluster:
    hold_a_call(cluster, release)
    handler = signal.getsignal(signal.SIGTERM)
    def release_after_signal():
        while not handler.was_called:
            time.sleep(0.01)
        release.set()
    threading.Thread(target=release_after_signal).start()
    signal_during_drain(cluster, signal.SIGTERM)
""",
        TERM,
        "done",
    ),
    "second-ctrl-c": (
        """
with start_member(**arguments) as cluster:
    hold_a_call(cluster, threading.Event())
    signal_during_drain(cluster, signal.SIGINT)
    signal.raise_signal(signal.SIGINT)
""",
        INT,
        "",
    ),
    "second-ctrl-c-asyncio": (
        """
async def main():
    async with open_member(**arguments) as cluster:
        never = partial(driver_of(cluster).features.draining.wait_until, bool)
        driver_of(cluster).features.draining.add_output("stuck", lambda: 1, never)
        await hold_a_task(cluster)
        signal_during_drain(cluster, signal.SIGINT)
        signal.raise_signal(signal.SIGINT)
        await asyncio.sleep(100)
asyncio.run(main())
""",
        INT,
        "",
    ),
    "background-task": (
        """
async def member(ready):
    async with open_member(**arguments) as cluster:
        await hold_a_task(cluster)
        async def job():
            ready.set()
            await asyncio.Event().wait()
        await cluster.run_while_owner("job", job, tag=f"is={name}")
async def main():
    ready = asyncio.Event()
    task = asyncio.create_task(member(ready))
    await ready.wait()
arguments["tags"] = {"is": name}
asyncio.run(main())
""",
        0,
        "",
    ),
    "stopped-loop": (
        """
async def member():
    async with open_member(**arguments) as cluster:
        await hold_a_task(cluster)
        loop.stop()
        await asyncio.Event().wait()
loop = asyncio.new_event_loop()
task = loop.create_task(member())
loop.run_forever()
""",
        0,
        "",
    ),
}
"""The code, exit code and output of each case. A drain that is not cut short would time out."""


@pytest.mark.long
@pytest.mark.parametrize("name", PROGRAMS)
@pytest.mark.usefixtures("unmeasured_children")
def test_a_process_ends_as_expected_and_its_member_leaves(name):
    code, status, output = PROGRAMS[name]
    # The user's key has another place on Windows, which only `make windows` can test.
    with start_member("a", HERE, config=QUICK, plain=name == "without-posix") as a:
        ended = run_forked(IMPORTS, HEAD + code, name, str(a.local.address))
        assert (ended.returncode, ended.stdout.strip()) == (status, output), ended.stderr
        assert a.member(name).state == "left"
    if status != INT and name != "stopped-loop":
        assert all(line.startswith("shutdown cut off") for line in ended.stderr.splitlines())


def freeze(**options):
    return pytest.importorskip("freezegun").freeze_time("2224-02-29", **options)


PATCHES = {
    "freezegun": freeze,
    "freezegun that jumps": lambda: freeze(auto_tick_seconds=86400),
    "time-machine": lambda: pytest.importorskip("time_machine").travel(8e9, tick=False),
    "mock": lambda: mock.patch.multiple(
        time, time=lambda: 8e9, monotonic=lambda: 0.0, perf_counter=lambda: 0.0
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("patch", PATCHES)
def test_a_patched_clock_affects_neither_timers_nor_incarnations(patch):
    with ExitStack() as stack:
        a = stack.enter_context(start_member("a", HERE, config=QUICK))
        a.answers("echo")(lambda question: question.payload)
        with PATCHES[patch](), ThreadPoolExecutor() as pool:
            with start_member("b", HERE, join=[a.local.address], config=QUICK) as b:
                assert b.within(SOON).ask("a", "echo", b"hello") == b"hello"
                assert 0 <= b.local.incarnation - a.local.incarnation < 10 * SOON
                b.state.set("key", b"value")
                waiting = pool.submit(b.within(0.05).wait_member, "nobody")
                assert isinstance(waiting.exception(SOON), TimeoutError)
            assert a.member("b").state == "left"


@pytest.mark.long
def test_the_clock_is_real_even_if_the_patch_came_before_the_import():
    code = compile(Path(real_clock.__file__).read_text(), real_clock.__file__, "exec")
    for patch in PATCHES.values():
        before, module = (time.time(), time.perf_counter()), {}
        with patch():
            exec(code, module)
            wall, monotonic = module["wall"](), module["monotonic"]()
        assert before[0] <= wall <= time.time()
        assert before[1] <= monotonic <= time.perf_counter()


def use_with_threads(name):
    with start_member(name, HERE, config=QUICK) as cluster:
        cluster.state.set("key", b"value")
        return weakref.ref(cluster._inside), weakref.ref(cluster._thread)


def use_under_asyncio(name):
    async def echo(question):
        return question.payload

    async def main():
        async with open_member(name, HERE, config=QUICK) as cluster:
            cluster.answers("echo")(echo)
            await cluster.ask(name, "echo")
            return weakref.ref(cluster._inside), weakref.ref(cluster._thread)

    return asyncio.run(main())


@pytest.mark.long
@pytest.mark.parametrize("use", [use_with_threads, use_under_asyncio])
def test_closed_members_leak_no_memory_descriptors_or_threads(use):
    def count():
        for thread in threads() - others:
            thread.join(10)  # asyncio learns of the end a moment before the thread exits
        gc.collect()
        return len(list(Path("/dev/fd").iterdir())), len(threads())

    def threads():
        return {each for each in threading.enumerate() if each.name == "trio-gossip"}

    others = threads()
    use("first")
    before = count()
    references = [each for number in range(3) for each in use(f"member-{number}")]
    # A member that another test has left running may close a connection meanwhile.
    assert all(now <= then for now, then in zip(count(), before, strict=True))
    assert [each() for each in references] == [None] * 6


@pytest.mark.long
def test_a_cancelled_scope_of_anyio_waits_for_the_drain():
    anyio = pytest.importorskip("anyio")

    async def main():
        with anyio.CancelScope() as scope:
            async with open_member("a", HERE) as cluster:
                scope.cancel()
                await anyio.sleep_forever()
        return cluster._thread.ended.done()

    assert asyncio.run(main())


def test_a_view_with_a_timeout_leaves_its_member_open_and_checks_the_timeout():
    with start_member("a", HERE, config=QUICK) as cluster:
        with cluster.within(SOON) as view:
            assert view.members()
        assert cluster.is_running
        cluster.answers("echo")(lambda question: question.payload)
        for endless in (math.inf, 1e300, None):
            assert cluster.within(endless).ask("a", "echo", b"hello") == b"hello"
        for expired in (0, -1, -math.inf):
            with pytest.raises(TimeoutError):
                cluster.within(expired).wait_member("nobody")
        with pytest.raises(ValueError, match="NaN"):
            cluster.within(math.nan)
        with pytest.raises(TypeError, match="number of seconds, not str"):
            cluster.within("5")
    assert not cluster.is_running
