"""The client manager for threads, with its members in this process."""

import asyncio
import os
import pickle
import subprocess
import sys
import threading
import tomllib
from contextlib import closing
from importlib import metadata
from itertools import count as numbers
from queue import Queue
from types import SimpleNamespace

import pytest

pytest.importorskip("socketio")

import socketio

from tests.compatibility.versions import unpack
from tests.project.files import ROOT
from trio_gossip import BlockingCluster
from trio_gossip.contrib import _member, _rooms
from trio_gossip.contrib.socketio import _LOWEST_VERSION, AsyncGossipManager, GossipManager

pytestmark = [pytest.mark.sockets, pytest.mark.long]


def test_a_server_emits_remote_events_and_skips_malformed_ones(seed, options, caplog):
    manager = GossipManager(**options)
    server = socketio.Server(async_mode="threading", client_manager=manager)
    sent = Queue()
    server._send_eio_packet = lambda _, packet: sent.put(packet.data)
    with closing(manager), closing(GossipManager(write_only=True, **options)) as script:
        manager.initialize()
        sid = manager.connect("client", "/")
        for payload in (b"\xff", b"[" * 100_000, b'"method"', pickle.dumps({"method": "emit"})):
            seed.publish("socketio/socketio", payload)
        seed.publish(
            "socketio/socketio", b'{"method":"emit","event":"a","data":[],"namespace":"/"}'
        )
        assert sent.get(timeout=30) == '2["a"]'
        script.emit("b", 1, to=sid)
        assert sent.get(timeout=30) == '2["b",1]'
    manager.thread.join(30)
    assert not manager.thread.is_alive()
    assert manager.counters == {"malformed": 4}
    assert [each for each in caplog.records if each.levelname == "ERROR"] == []


def test_the_extra_the_import_and_the_long_tests_agree_on_the_lowest_version():
    lowest = ".".join(map(str, _LOWEST_VERSION))
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["optional-dependencies"]["socketio"] == [f"python-socketio>={lowest}"]
    assert f" python-socketio=={lowest}\n" in (ROOT / "Makefile").read_text()


@pytest.mark.parametrize("version", ["4.6.1", "5.9.0", "5.16.1"])
def test_an_older_version_is_refused_at_import(version, monkeypatch):
    monkeypatch.setattr(metadata, "version", lambda _: version)
    monkeypatch.delitem(sys.modules, "trio_gossip.contrib.socketio")
    with pytest.raises(ImportError, match=f"5.16.2 or later, not {version}"):
        __import__("trio_gossip.contrib.socketio")


def test_both_managers_work_with_the_lowest_version(lowest_socketio):
    path = os.pathsep.join([str(lowest_socketio), *sys.path])
    files = ["tests/contrib/test_socketio.py", "tests/contrib/test_lending.py"]
    chosen = "not lowest_version and not previous_release and not Channels"
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-k", chosen, *files]
    environment = os.environ | {"PYTHONPATH": path}
    subprocess.run(command, cwd=ROOT, env=environment, check=True, timeout=600)


def test_write_only_may_be_text():
    assert GossipManager(write_only="false").write_only is False


def test_a_start_that_fails_is_tried_again_for_the_next_client():
    manager = GossipManager(bind="127.0.0.1:0", probe_interval=-1)
    server = socketio.Server(async_mode="threading", client_manager=manager)
    for _ in range(2):
        with pytest.raises(ValueError, match="probe_interval"):
            server._handle_eio_connect("client", {})


@pytest.fixture
def serve(options):
    """Return a function that starts a server, whose ``sent`` queue gets its clients' packets."""
    managers = []

    def serve():
        managers.append(GossipManager(**options))
        server = socketio.Server(async_mode="threading", client_manager=managers[-1])
        server.sent = Queue()
        server.eio.send_packet = lambda _, packet: server.sent.put(packet.data)
        server.manager.initialize()
        for each in managers:
            server.manager.start().wait_member(each.start().local.name)
            each.start().wait_member(server.manager.start().local.name)
        return server

    yield serve
    for manager in managers:
        manager.close()


def sent(server, count=1):
    return [server.sent.get(timeout=30) for _ in range(count)]


def delivered(server):
    return server.manager.start().statistics().engine.counters["topic_delivered"]


def test_a_worker_gets_only_the_events_of_its_own_clients(serve):
    sender, member, bystander = serve(), serve(), serve()
    sid, other = member.manager.connect("a", "/"), bystander.manager.connect("b", "/")
    rooms = ["room", 7, "\0" + "я" * 300]
    for room in rooms:
        member.enter_room(sid, room)
        bystander.enter_room(other, room)
        bystander.leave_room(other, room)
    for room in (*rooms, sid):
        sender.emit("e", to=room)
    sender.emit("e", namespace="/other")
    sender.emit("end")
    assert sent(member, 5) == ['2["e"]'] * 4 + ['2["end"]']
    assert sent(bystander) == ['2["end"]']
    assert delivered(bystander) == 1


def test_rooms_that_share_a_topic_stay_apart_and_keep_it_subscribed(serve, monkeypatch):
    monkeypatch.setattr(_rooms, "ROOM_TOPICS_MAX", 1)
    sender, server = serve(), serve()
    sid = server.manager.connect("a", "/")
    for room in ("stays", "left"):
        server.enter_room(sid, room)
    server.leave_room(sid, "left")
    for room in ("left", "stays"):
        sender.emit(room, to=room)
    assert sent(server) == ['2["stays"]']


def test_a_client_that_another_worker_adds_to_a_room_gets_the_next_event(serve, monkeypatch):
    sender, server, bystander = serve(), serve(), serve()
    sid, may_enter = server.manager.connect("a", "/"), threading.Event()
    bystander.manager.connect("b", "/")
    enter = server.manager._handle_enter_room
    server.manager._handle_enter_room = lambda message: may_enter.wait(30) and enter(message)
    sender.enter_room(sid, "room")
    sender.emit("first", to="room")
    sender.emit("second", to=sid)
    assert sender.manager.start().flush_topics() == ()
    may_enter.set()
    assert sent(server, 2) == ['2["first"]', '2["second"]']
    before = delivered(bystander)
    later = _rooms.time.monotonic() + _rooms.ENTERING_SECONDS
    monkeypatch.setattr(_rooms, "time", SimpleNamespace(monotonic=lambda: later))
    sender.emit("third", to="room")
    sender.emit("end")
    assert sent(server, 2) == ['2["third"]', '2["end"]']
    assert sent(bystander) == ['2["end"]']
    assert delivered(bystander) == before + 1


def test_events_larger_than_the_log_and_binary_acknowledgements_cross_workers(serve):
    sender, server = serve(), serve()
    sid, answers, data = server.manager.connect("a", "/"), Queue(), bytes(range(256)) * 120_000
    server.manager.start()._thread.soon(lambda: threading.Event().wait(1))  # it is busy
    sender.emit("e", data, to=sid, callback=lambda *arguments: answers.put(arguments))
    is_same = sent(server, 2)[1] == data
    assert is_same
    server.manager.trigger_callback(sid, 1, [{"thumbnail": b"\xff"}, 2])
    assert answers.get(timeout=30) == ({"thumbnail": b"\xff"}, 2)
    assert sender.manager.counters == server.manager.counters == {}


def test_a_server_listens_again_after_its_member_was_closed(serve):
    sender, server = serve(), serve()
    server.enter_room(server.manager.connect("a", "/"), "room")
    server.manager.close()
    server.manager.start()
    sender.emit("e", to="room")
    assert sent(server) == ['2["e"]']


def test_start_listens_unless_the_clients_belong_to_a_parent_process(options):
    for server_pid, listens in ((0, True), (os.getppid(), False)):
        with closing(GossipManager(**options)) as manager:
            socketio.Server(async_mode="threading", client_manager=manager)
            manager._server_pid = server_pid
            manager.start()
            assert hasattr(manager, "thread") is listens
            assert not manager._is_serving  # so a job's `emit` still waits for delivery


def test_an_async_server_starts_its_member_outside_of_the_event_loop(monkeypatch):
    async def connect():
        manager = AsyncGossipManager(bind="127.0.0.1:0")
        server = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
        await server._handle_eio_connect("client", {})
        await manager.connect("client", "/")

    def start_member(**_):
        raise LookupError(threading.current_thread() is threading.main_thread())

    monkeypatch.setattr(_member, "start_member", start_member)
    monkeypatch.setattr(_member.signal, "getsignal", lambda _: print)  # as under a server
    with pytest.raises(LookupError, match="False"):
        asyncio.run(connect())


def test_workers_of_the_previous_release_reach_ours_and_back(options, start_worker, tmp_path):
    old = start_worker("socketio", code=unpack(tmp_path), **options)
    workers = [old, *(start_worker("socketio", **options) for _ in range(2))]
    sids = [worker.run("connect") for worker in workers]
    for worker, sid in zip(workers, sids, strict=True):
        worker.run("meet", 4)
        worker.run("add", "room", sid)
    for number, sender in enumerate(workers):
        sender.run("send", "room", number)
        for worker, sid in zip(workers, sids, strict=True):
            assert sender.run("call", sid, "question") == ("question",)
            assert worker.run("report")[sid][-2:] == [number, "question"]
    _, sender, bystander = workers
    before = bystander.run("delivered")
    sender.run("send", sids[0], "private")
    sender.run("send", "room", "end")
    old.run("wait", sids[0], "private")
    bystander.run("wait", sids[2], "end")
    assert bystander.run("delivered") == before + 1


def test_an_emit_lists_the_members_only_after_they_have_changed(serve, monkeypatch):
    sender, listed, members = serve(), [], BlockingCluster.members
    cluster, clock = sender.manager.start(), numbers()
    monkeypatch.setattr(_rooms, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    monkeypatch.setattr(BlockingCluster, "members", lambda c: listed.append(c) or members(c))
    versions = {cluster.version}
    for number in range(40):
        if number == 20:
            cluster.update_tags({"changed": "yes"})
        sender.emit("e", to="room")
        versions.add(cluster.version)
    assert 2 <= len(listed) <= 2 * len(versions)


@pytest.mark.parametrize("write_only", [True, False])
@pytest.mark.parametrize("is_async", [True, False])
def test_a_manager_says_why_it_will_not_hear_an_acknowledgement(is_async, write_only, caplog):
    async def emit_on_asyncio():
        server = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
        await server.emit("plain", to="client")
        await server.emit("confirm", to="client", callback=print)
        await manager.close()

    manager_type = AsyncGossipManager if is_async else GossipManager
    manager = manager_type(write_only=write_only, bind="127.0.0.1:0")
    if is_async:
        asyncio.run(emit_on_asyncio())
    else:
        server = socketio.Server(async_mode="threading", client_manager=manager)
        with closing(manager):
            server.emit("plain", to="client")
            with pytest.raises(socketio.exceptions.TimeoutError):
                server.call("confirm", to="client", timeout=0)
    assert manager.counters == ({"unheard": 1} if write_only else {})
    assert ("'confirm', because the manager is write-only" in caplog.text) is write_only
