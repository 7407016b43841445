"""``open_member`` and ``start_member`` on a transport that the program opens."""

import asyncio
import signal
import sys
import threading
from functools import partial

import pytest
import trio

from tests.bootstrap.options import QUICK, echo, tls
from tests.cli.processes import IMPORTS
from tests.process.forked import run_forked
from trio_gossip import Address, ConfigError, Key, Keyring, open_member, start_member
from trio_gossip._bootstrap.security import Security
from trio_gossip.contrib._member import ProcessMember
from trio_gossip.transport import TransportWrapper
from trio_gossip_transports import MemoryNetwork, open_socket_transport


class Opener:
    """An opener of in-memory transports, which counts how often they are closed."""

    def __init__(self):
        self.network = None
        self.threads = []
        self.closed = []

    async def open(self, host):
        self.network = self.network or MemoryNetwork()
        self.threads.append(threading.current_thread())
        return self.counted(self.network.transport(host))

    def counted(self, transport):
        close = transport.aclose

        async def aclose():
            self.closed.append(transport.local_address.host)
            await close()

        transport.aclose = aclose
        return transport

    def at(self, host):
        return {"transport": partial(self.open, host), **QUICK}


@pytest.fixture
def opener():
    return Opener()


async def enter(**arguments):
    async with open_member("a", **arguments):
        pass


@pytest.mark.parametrize("has_tls", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_encrypted_members_call_each_other_and_rotate_their_key(opener, has_tls, tmp_path):
    old, new = Key.generate(), Key.generate()
    keyrings = {name: Keyring([old]) for name in "ab"}

    def member(name, **more):
        certificates = tls(tmp_path, name) if has_tls else {}
        return open_member(name, keyring=keyrings[name], **opener.at(name), **certificates, **more)

    async with member("a") as a, member("b", join=["a"]) as b:
        a.answers("echo")(echo)
        assert a.local.address == Address("a", 7946)
        await b.wait_member("a")
        await b.keys.install(new)
        await b.keys.use(new)
        assert keyrings["a"].list()[0] == new
        assert await b.ask("a", "echo", b"hi") == b"hi"
        assert opener.closed == []
    assert opener.closed == ["b", "a"]


async def test_advertise_applies(opener):
    async with open_member("a", advertise="a:9000", **opener.at("a")) as a:
        assert a.local.address == Address("a", 9000)


def test_asyncio_opens_the_transport_in_the_thread_of_the_member(opener):
    asyncio.run(enter(**opener.at("a")))
    assert [thread.name for thread in opener.threads] == ["trio-gossip"]
    assert opener.closed == ["a"]


def test_a_cancellation_on_asyncio_ends_an_opener_that_waits():
    is_waiting = threading.Event()

    async def wait_for_broker():
        is_waiting.set()
        await trio.sleep(30)
        raise AssertionError("the opener was not cancelled")

    async def main():
        task = asyncio.create_task(enter(transport=wait_for_broker))
        await asyncio.to_thread(is_waiting.wait, 30)
        task.cancel()
        await asyncio.wait([task], timeout=20)
        assert task.cancelled()

    asyncio.run(main())


STOPPED_WHILE_OPENING = """
import asyncio, os, signal, trio
from trio_gossip import open_member, start_member

async def wait_for_broker():
    os.kill(os.getpid(), signal.SIGTERM)
    await trio.sleep_forever()

async def main():
    async with open_member(transport=wait_for_broker):
        print("entered")

try:
    {start}
finally:
    print("cleaned up", flush=True)
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="needs SIGTERM")
@pytest.mark.parametrize(
    "start", ["trio.run(main)", "asyncio.run(main())", "start_member(transport=wait_for_broker)"]
)
def test_sigterm_ends_an_opener_that_waits(start):
    ended = run_forked(IMPORTS, STOPPED_WHILE_OPENING.format(start=start))
    assert (ended.returncode, ended.stdout, ended.stderr) == (-signal.SIGTERM, "cleaned up\n", "")


SIGNALLED_IN_ANOTHER_THREAD = """
import signal, sys, threading, traceback, trio
from trio_gossip import start_member

def is_main_waiting():
    stack = traceback.extract_stack(sys._current_frames()[threading.main_thread().ident])
    return stack[-1].name == "wait" and any("futures" in frame.filename for frame in stack)

async def wait_for_broker():
    while not is_main_waiting():
        await trio.sleep(0.01)
    signal.raise_signal(signal.{name})
    await trio.sleep_forever()

def time_out(*_):
    raise TimeoutError

signal.signal(signal.SIGALRM, time_out)
try:
    start_member(transport=wait_for_broker)
except TimeoutError:
    sys.exit(3)
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="needs SIGTERM and SIGALRM")
@pytest.mark.parametrize(("name", "code"), [("SIGTERM", -signal.SIGTERM), ("SIGALRM", 3)])
def test_a_signal_ends_an_opener_even_if_it_does_not_wake_the_main_thread(name, code):
    ended = run_forked(IMPORTS, SIGNALLED_IN_ANOTHER_THREAD.format(name=name))
    assert (ended.returncode, ended.stderr) == (code, "")


# -- mistakes ---------------------------------------------------------------------------

ENTRY_POINTS = [open_member, start_member, lambda **options: ProcessMember(options)]


@pytest.mark.parametrize("call", ENTRY_POINTS)
def test_bind_is_an_error_at_the_call(opener, call):
    with pytest.raises(ConfigError, match="either bind or transport"):
        call(bind="127.0.0.1:0", **opener.at("a"))


@pytest.mark.parametrize("call", ENTRY_POINTS)
async def test_an_open_transport_is_an_error_at_the_call(call):
    async with MemoryNetwork().transport("a") as transport:
        with pytest.raises(TypeError, match=r"must be an async function .*, not MemoryTransport"):
            call(transport=transport)


async def test_a_plain_function_is_an_error_and_its_transport_is_closed(opener):
    with pytest.raises(TypeError, match="is not async: it returned MemoryTransport"):
        await enter(transport=lambda: opener.counted(MemoryNetwork().transport("a")))
    assert opener.closed == ["a"]


@pytest.mark.long
async def test_a_lambda_may_return_a_coroutine(opener):
    await enter(transport=lambda: opener.open("a"))
    assert opener.closed == ["a"]


async def test_a_result_that_is_no_transport_is_an_error():
    with pytest.raises(TypeError, match="but it returned NoneType"):
        await enter(transport=trio.lowlevel.checkpoint)


def test_the_error_of_an_opener_is_raised_unchanged():
    async def refuse():
        raise ConnectionRefusedError("no broker")

    with pytest.raises(ConnectionRefusedError, match="no broker"):
        start_member("a", transport=refuse)


def test_the_transport_is_closed_if_the_store_is_unusable(opener, tmp_path):
    with pytest.raises(ConfigError):
        start_member("a", store=tmp_path, **opener.at("a"))
    assert opener.closed == ["a"]


async def test_the_transport_is_closed_if_it_cannot_be_wrapped(opener, monkeypatch):
    def wrap(self, transport):
        raise ValueError("no room for the encryption")

    monkeypatch.setattr(Security, "wrap", wrap)
    with pytest.raises(ValueError, match="no room"):
        await enter(**opener.at("a"))
    assert opener.closed == ["a"]


async def test_the_transport_is_closed_if_the_block_is_cancelled(opener):
    with trio.CancelScope() as scope:
        async with open_member("a", **opener.at("a")):
            scope.cancel()
    assert opener.closed == ["a"]


@pytest.mark.parametrize("value", ["127.0.0.1:9000", "not:an:address"])
async def test_the_variable_of_bind_is_ignored_with_a_warning(opener, value, monkeypatch, caplog):
    monkeypatch.setenv("TRIO_GOSSIP_BIND", value)
    monkeypatch.setenv("TRIO_GOSSIP_CLUSTER", "shop")
    async with open_member("a", env=True, **opener.at("a")) as a:
        assert (a.local.address, a.config.cluster) == (Address("a", 7946), "shop")
    (warning,) = caplog.messages
    assert warning.startswith("TRIO_GOSSIP_BIND is ignored, because the transport")


@pytest.mark.long
def test_bind_in_the_file_is_ignored_with_a_warning(opener, tmp_path, monkeypatch, caplog):
    (path := tmp_path / "gossip.toml").write_text('bind = "127.0.0.1:9000"')
    monkeypatch.setenv("TRIO_GOSSIP_CONFIG", str(path))
    with start_member("a", env=True, **opener.at("a")) as a:
        assert a.local.address == Address("a", 7946)
    assert caplog.text.count("bind in the file of TRIO_GOSSIP_CONFIG is ignored") == 1


# -- the same member --------------------------------------------------------------------


async def open_through(inner, **_):
    return await inner()


def test_equal_partials_return_the_same_member(opener):
    def start():
        inner = partial(opener.open, host="a")
        return start_member("a", transport=partial(open_through, inner, spare=inner), **QUICK)

    with start() as first, start() as again:
        assert again is first
    assert opener.closed == ["a"]


@pytest.mark.long
@pytest.mark.parametrize(("function", "host"), [("same", "b"), ("other", "a")])
def test_a_different_partial_is_refused(opener, function, host):
    other = opener if function == "same" else Opener()
    with start_member("a", **opener.at("a")):
        with pytest.raises(ConfigError, match="differs in transport:"):
            start_member("a", **other.at(host))
        assert opener.closed == []


def test_adapters_with_one_name_and_equal_partials_share_a_member(opener):
    first, second = (ProcessMember({"name": "a", **opener.at("a")}) for _ in range(2))
    try:
        assert first.start().cluster is second.start().cluster
    finally:
        first.close()
        second.close()
    assert opener.closed == ["a"]


# -- the test kit -----------------------------------------------------------------------

REAL = partial(open_socket_transport, "127.0.0.1", 0)


@pytest.mark.long
async def test_the_kit_replaces_the_transport(gossip_network):
    async with open_member("a", transport=REAL) as a, open_member("b", transport=REAL, join="a"):
        assert (await a.wait_member("b")).address == Address("b", 7946)


@pytest.mark.long
@pytest.mark.parametrize(("seeds", "count"), [([], 1), (["web:7946"], 2)])
async def test_members_of_a_simulated_host_meet_only_through_seeds(gossip_network, seeds, count):
    members = []

    async def main(name):
        async with open_member(transport=REAL, join=seeds) as member:
            members.append(member)
            await trio.sleep_forever()

    async with gossip_network.programs(main, "a", "b", host="web"):
        await trio.sleep(5)
        assert [len(member.members()) for member in members] == [count, count]


class Managed(TransportWrapper):
    """A transport that notes how it is entered, left and closed. Leaving does not close it."""

    def __init__(self, on_enter=lambda transport: transport, *, handles_errors=False):
        super().__init__(MemoryNetwork().transport("a"))
        self._on_enter = on_enter
        self._handles_errors = handles_errors
        self.steps = []

    async def open(self):
        return self

    async def __aenter__(self):
        self.steps.append("entered")
        return self._on_enter(self)

    async def __aexit__(self, kind, error, traceback):
        self.steps.append(("left", kind))
        return self._handles_errors

    async def aclose(self):
        self.steps.append("closed")
        await super().aclose()


@pytest.mark.parametrize("on_enter", [lambda transport: transport, lambda _: None])
async def test_a_transport_is_entered_and_left(on_enter):
    transport = Managed(on_enter)
    async with open_member("a", transport=transport.open, **QUICK):
        assert transport.steps == ["entered"]
    assert transport.steps == ["entered", ("left", None), "closed"]


@pytest.mark.parametrize("layer", [{"keyring": Keyring([Key.generate()])}, {"label": "blue"}])
async def test_a_transport_beneath_another_layer_is_only_closed(layer):
    transport = Managed()
    await enter(transport=transport.open, **layer, **QUICK)
    assert transport.steps == ["closed"]


async def test_the_member_runs_on_the_transport_that_entering_returns():
    async with MemoryNetwork().transport("other") as other:
        transport = Managed(lambda _: other)
        async with open_member("a", transport=transport.open, **QUICK) as a:
            assert a.local.address == other.local_address


async def test_a_transport_that_cannot_be_entered_is_closed():
    def fail(_transport):
        raise LookupError

    transport = Managed(fail)
    with pytest.raises(LookupError):
        await enter(transport=transport.open)
    assert transport.steps == ["entered", "closed"]


@pytest.mark.long
async def test_a_transport_sees_the_error_of_the_block_and_may_handle_it():
    transport = Managed(handles_errors=True)
    async with open_member("a", transport=transport.open, **QUICK):
        raise LookupError
    assert transport.steps == ["entered", ("left", LookupError), "closed"]


async def test_a_transport_with_the_default_exit_is_closed_once():
    class Plain(Managed):
        __aexit__ = TransportWrapper.__aexit__

    transport = Plain()
    await enter(transport=transport.open, **QUICK)
    assert transport.steps == ["entered", "closed"]


async def test_a_transport_whose_exit_fails_is_closed_and_no_cancellation_hides_the_error():
    class Failing(Managed):
        async def __aexit__(self, *_):
            scope.cancel()
            raise LookupError

    transport = Failing()
    with pytest.raises(LookupError), trio.CancelScope() as scope:
        await enter(transport=transport.open, **QUICK)
    assert transport.steps == ["entered", "closed"]
