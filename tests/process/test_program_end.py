"""Programs that end without closing their member, and what a member leaves behind in a process."""

import signal

import pytest

from tests.process.forked import run_forked
from trio_gossip import start_member

pytestmark = [pytest.mark.sockets, pytest.mark.long]

IMPORTS = """
import asyncio, atexit, logging, os, signal, sys, threading, time
from functools import partial
from threading import Event, Thread
from tests.drivers import driver_of
from trio_gossip import ClusterStoppedError, current_job, open_member, start_member
"""

HEAD = """
signal.alarm(50)
logging.basicConfig(level="ERROR")
logging.getLogger("trio_gossip.drain").setLevel("WARNING")
arguments = dict(name="b", bind="127.0.0.1:0", join=sys.argv[1:], leave_linger=0)
arguments |= dict(tags={"is": "b"}, drain_timeout=300)
begun = Event()

def wait_for_drain():
    while not driver_of(cluster).features.rpc_server.is_closed:
        time.sleep(0.01)

def export():
    begun.set()
    wait_for_drain()
    from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
    with ThreadPoolExecutor() as pool:
        print(*pool.map(len, ["one"]))

def endless(work=lambda: None):
    begun.set()
    while not current_job().wait(0.01):
        work()
    print("stopped")

def in_thread(function, *args, **options):
    Thread(target=function, args=args, kwargs=options).start()
"""

START = "cluster = start_member(**arguments)\n"

SENTRY = """
import sentry_sdk
from sentry_sdk.integrations.asyncio import AsyncioIntegration

class Printer(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            print(event["exception"]["values"][-1]["type"])

def start_sentry(*more):
    options = dict(auto_enabling_integrations=False, integrations=more)
    sentry_sdk.init("http://key@127.0.0.1:9/1", transport=Printer, **options)
"""

PROGRAMS = {
    "an added job uses a pool": (
        START + 'cluster.add_every("job", 0.1, export, tag="is=b"); begun.wait()',
        "3",
    ),
    "a job in a thread uses a pool": (
        START + 'in_thread(cluster.run_every, "job", 0.1, export, tag="is=b"); begun.wait()',
        "3",
    ),
    "a job never pauses for long": (
        START + 'in_thread(cluster.run_every, "job", 0.01, begun.set, tag="is=b"); begun.wait()',
        "",
    ),
    "a singleton keeps a pool busy": (
        START
        + """
from concurrent.futures import ThreadPoolExecutor
def work():
    with ThreadPoolExecutor() as pool:
        pool.submit(wait_for_drain)
        endless()
in_thread(cluster.run_while_owner, "job", work, tag="is=b")
begun.wait()
""",
        "stopped",
    ),
    "a subscriber never catches up": (
        START
        + """
def follow(messages):
    for _ in messages:
        cluster.publish("news", b"")
        time.sleep(0.01)
in_thread(follow, cluster.subscribe("news"))
for _ in range(9):
    cluster.publish("news", b"")
cluster.add_every("job", 0.1, export, tag="is=b")
begun.wait()
""",
        "3",
    ),
    "another thread goes on": (
        START
        + """
def go_on():
    threading.main_thread().join()
    print(cluster.is_ready)
in_thread(cluster.run_while_owner, "job", endless, tag="is=b")
in_thread(go_on)
begun.wait()
""",
        "True stopped",
    ),
    "a pool goes on": (
        START
        + """
from concurrent.futures import ThreadPoolExecutor
def go_on():
    while not threading._SHUTTING_DOWN:
        time.sleep(0.01)
    for _ in range(100):
        cluster.ping("a")
    print(cluster.is_ready)
cluster.wait_ready()
ThreadPoolExecutor().submit(go_on)
""",
        "True",
    ),
    "the member starts after the main thread": (
        """
def start():
    threading.main_thread().join()
    cluster = start_member(**arguments)
    cluster.add_singleton("job", endless, tag="is=b")
    begun.wait()
    list(cluster.events())
import concurrent.futures.thread, trio_gossip._api.blocking.start
in_thread(start)
""",
        "stopped",
    ),
    "an exit handler uses the member": (
        START
        + """
cluster.answers("echo")(lambda question: question.payload)
atexit.register(lambda: print(cluster.ask("b", "echo", b"hello").decode()))
in_thread(list, cluster.events())
""",
        "hello",
    ),
    "sentry on threads": (
        SENTRY
        + """
start_sentry()
with start_member(**arguments) as cluster:
    in_thread(cluster.run_every, "job", 0.01, begun.set, tag="is=b")
    begun.wait()
sentry_sdk.capture_exception(ClusterStoppedError())
""",
        "ClusterStoppedError",
    ),
    "sentry on asyncio": (
        SENTRY
        + """
async def main():
    start_sentry(AsyncioIntegration())
    async with open_member(**arguments) as cluster:
        task = asyncio.create_task(cluster.run_every("job", 0.01, begun.set, tag="is=b"))
        await asyncio.to_thread(begun.wait)
    try:
        await task
    except ClusterStoppedError:
        print("caught")
asyncio.run(main())
""",
        "caught",
    ),
    "sentry with a task that gathers jobs": (
        SENTRY
        + """
async def offer(cluster):
    await asyncio.gather(cluster.run_every("job", 0.01, begun.set, tag="is=b"))
async def main():
    start_sentry(AsyncioIntegration())
    async with open_member(**arguments) as cluster:
        task = asyncio.create_task(offer(cluster))
        await asyncio.to_thread(begun.wait)
    await asyncio.wait([task])
asyncio.run(main())
""",
        "",
    ),
}
"""The code and the output of each program."""


def run(code):
    with start_member("a", "127.0.0.1:0", leave_linger=0) as a:
        ended = run_forked(IMPORTS, HEAD + code, str(a.local.address))
        assert (ended.stderr, a.member("b").state) == ("", "left")
    return ended.returncode, " ".join(ended.stdout.split())


@pytest.mark.parametrize("name", PROGRAMS)
def test_the_work_finishes_and_the_member_leaves_without_an_error(name):
    code, output = PROGRAMS[name]
    if "sentry" in name:
        pytest.importorskip("sentry_sdk")
    assert run(code) == (0, output)


BUSY = """
atexit.register(print, "exit")
cluster.add_every("job", 0.1, lambda: (begun.set(), wait_for_drain(), print("drained")), tag="is=b")
begun.wait()
terminate = partial(signal.pthread_kill, threading.get_ident(), signal.SIGTERM)
previous = signal.getsignal(signal.SIGTERM)
def chained(*args):
    print("handler")
    previous(*args)
"""

TERMINATED = {
    "a chained handler": "signal.signal(signal.SIGTERM, chained); terminate(); Event().wait()",
    "a chained handler of the loop": """
async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, chained, signal.SIGTERM, None)
    terminate()
    await asyncio.Event().wait()
asyncio.run(main())
""",
    "a chained handler that exits": """
signal.signal(signal.SIGTERM, lambda *args: (chained(*args), sys.exit()))
terminate(); Event().wait()
""",
    "an endless thread": "in_thread(Event().wait); terminate(); Event().wait()",
    "the main thread has ended": """
def go_on():
    threading.main_thread().join()
    while not previous.was_called:  # Python misses a signal that arrives just before it blocks
        terminate()
        time.sleep(0.05)
    Event().wait()
in_thread(go_on)
""",
}


@pytest.mark.parametrize("name", TERMINATED)
def test_sigterm_drains_and_then_runs_each_exit_handler_once(name):
    output = "handler drained exit" if "chained" in name else "drained exit"
    code = 0 if name == "a chained handler that exits" else -signal.SIGTERM
    assert run(START + BUSY + TERMINATED[name]) == (code, output)


LOSING_THE_FIRST_WAKE = """
send = signal.pthread_kill

def lose(*args):  # like a signal that arrives just before the main thread blocks
    signal.pthread_kill = send
signal.pthread_kill = lose

signal.raise_signal(signal.SIGTERM)
Event().wait()
"""


def test_sigterm_ends_a_program_whose_main_thread_misses_the_end_of_the_drain():
    assert run(START + LOSING_THE_FIRST_WAKE) == (-signal.SIGTERM, "")


CHAINED = """
from trio_gossip._process import signals

signals.OWN_HANDLER_SECONDS = 0.01

def install(then):
    global previous
    def stop(*args):
        previous(*args)
        then()
    previous = signal.signal(signal.SIGTERM, stop)

def terminate():
    signal.raise_signal(signal.SIGTERM)

def leave():
    sys.exit(7)

def clean_up():  # until the member has twice refrained from an interrupt
    looks = []
    is_ending_program = previous._chained.is_ending_program
    def look():
        looks.append(None)
        if len(looks) == 2:
            signals.OWN_HANDLER_SECONDS = 300
        return is_ending_program()
    previous._chained.is_ending_program = look
    while len(looks) < 2:
        time.sleep(0.01)
    print("cleaned up")
"""

EXITING = {
    "in the handler": START + "install(lambda: (clean_up(), leave())); terminate()",
    "in an exit handler": START + "atexit.register(clean_up); install(leave); terminate()",
    "in the block": """
with start_member(**arguments):
    install(leave)
    try:
        terminate()
    finally:
        try:
            raise OSError
        except OSError:
            clean_up()
""",
    "in a task": """
async def main():
    async with open_member(**arguments):
        install(leave)
        asyncio.get_running_loop().call_soon(terminate)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.to_thread(clean_up)
asyncio.run(main())
""",
    "after the block, when the handler has only set a flag": """
signals.OWN_HANDLER_SECONDS = 2
with start_member(**arguments) as cluster:
    install(begun.set)
    terminate()
    begun.wait()
    wait_for_drain()
signals.OWN_HANDLER_SECONDS = 0.01
clean_up()
leave()
""",
}
"""Programs whose chained handler makes them exit with 7, by where they clean up."""


@pytest.mark.parametrize("name", EXITING)
def test_a_chained_handler_chooses_the_exit_code_however_long_the_cleanup_takes(name):
    assert run(CHAINED + EXITING[name]) == (7, "cleaned up")


CARRYING_ON = {
    "the exit is caught": """
install(leave)
try:
    terminate()
except SystemExit:
    pass
Event().wait()
""",
    "the main thread had already ended": """
install(begun.set)
def go_on():
    threading.main_thread().join()
    while not begun.wait(0.05):  # Python misses a signal that arrives just before it blocks
        signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
    Event().wait()
in_thread(go_on)
""",
}


@pytest.mark.parametrize("name", CARRYING_ON)
def test_a_program_that_carries_on_after_its_chained_handler_ends_by_the_signal(name):
    assert run(CHAINED + START + CARRYING_ON[name]) == (-signal.SIGTERM, "")


CHAINED_DURING_A_DRAIN = """
def finish():
    begun.set()
    wait_for_drain()
    while not previous.was_called:  # Python misses a signal that arrives just before it blocks
        signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
        time.sleep(0.05)

with start_member(**arguments) as cluster:
    install(then)
    cluster.add_every("job", 0.1, finish, tag="is=b")
    begun.wait()
Event().wait()
"""


@pytest.mark.parametrize(("then", "code"), [("leave", 7), ("int", -signal.SIGTERM)])
def test_a_chained_handler_during_a_drain_chooses_the_exit_code_only_if_it_exits(then, code):
    assert run(CHAINED + f"then = {then}" + CHAINED_DURING_A_DRAIN) == (code, "")


WITHOUT_INTERNALS = """
import concurrent.futures.process, concurrent.futures.thread, ctypes
del ctypes.pythonapi, sys._current_frames, threading._register_atexit
"""


@pytest.mark.parametrize(
    ("end", "code"), [("", 0), ("terminate(); Event().wait()", -signal.SIGTERM)]
)
def test_a_member_drains_and_leaves_without_pythons_private_names(end, code):
    status, output = run(WITHOUT_INTERNALS + START + BUSY + end)
    assert (status, sorted(output.split())) == (code, ["drained", "exit"])


CALLS_ITSELF = """
async def main():
    global cluster
    async with open_member(**arguments) as cluster:
        @cluster.answers("echo")
        async def echo(_):
            await asyncio.sleep(0.01)
        cluster.add_every("job", 0.1, export, tag="is=b")
        await asyncio.to_thread(begun.wait)
        for _ in range(2):  # as Hypercorn does
            signal.raise_signal(signal.SIGTERM)
        while True:
            await cluster.ask_any("is=b", "echo")
asyncio.run(main())
"""


def test_two_quick_sigterms_end_a_program_that_calls_itself_cleanly():
    assert run(CALLS_ITSELF) == (-signal.SIGTERM, "3")


ALREADY_STOPPING = """
def finish():
    begun.set()
    wait_for_drain()
    signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)  # as Hypercorn does
    while not signal.getsignal(signal.SIGTERM).was_called:
        time.sleep(0.01)

async def main():
    global cluster
    async with open_member(**arguments) as cluster:
        cluster.add_every("job", 0.1, finish, tag="is=b")
        await asyncio.to_thread(begun.wait)
    await asyncio.sleep(0.05)
    print("cleaned up", flush=True)
    await asyncio.Event().wait()
asyncio.run(main())
"""


def test_sigterm_during_a_drain_leaves_time_for_the_cleanup_and_then_ends_the_program():
    assert run(ALREADY_STOPPING) == (-signal.SIGTERM, "cleaned up")


COMPARE = """
import builtins, gc, resource, socket, trio, warnings
import trio_gossip._api.blocking.start

def look():
    modules = (sys, threading, builtins, os, signal, time, socket, asyncio, logging)
    return {
        **{(m.__name__, k): v for m in modules for k, v in vars(m).items() if callable(v)},
        **{number: signal.getsignal(number) for number in signal.valid_signals()},
        "wakeup": signal.set_wakeup_fd(-1),
        "interval": sys.getswitchinterval(),
        "files": resource.getrlimit(resource.RLIMIT_NOFILE),
        "collector": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count()),
        "environment": dict(os.environ),
        "logging": (logging.root.level, list(logging.root.handlers)),
        "warnings": list(warnings.filters),
        "threads": [each for each in threading.enumerate() if not each.daemon],
    }

def with_threads():
    with start_member(**arguments) as cluster:
        thread = Thread(target=cluster.run_every, args=["job", 0.01, begun.set])
        thread.start()
        cluster.add_every("added", 0.01, begun.set, tag="is=b")
        begun.wait()
    thread.join()

async def with_tasks():
    async with open_member(**arguments) as cluster:
        await cluster.run_once("job", begun.set, tag="is=b")

async def on_asyncio():
    loop = asyncio.get_running_loop()
    before = set(vars(loop))
    await with_tasks()
    print(*set(vars(loop)) - before)

gc.unfreeze()  # the fork server's objects, whose number would fall
before = look()
for use in (with_threads, lambda: asyncio.run(on_asyncio()), partial(trio.run, with_tasks)):
    use()
    after = look()
    print(*(key for key in before | after if before.get(key) != after.get(key)))
"""


def test_a_closed_member_leaves_the_process_as_it_was():
    assert run(COMPARE) == (0, "")
