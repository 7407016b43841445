"""Python members among Serf agents, checked against the agents' member lists and logs."""

from __future__ import annotations

import base64
import os
import signal
import sys
from functools import partial

import attrs
import pytest
import trio

from tests.peers.programs import PATIENCE, PORT, config, needs_serf, new_host, serf, until
from trio_gossip import MessageReceived, open_cluster, open_member
from trio_gossip._util.messagepack import write
from trio_gossip_transports import Key, Keyring, open_socket_transport

pytestmark = [pytest.mark.peers, needs_serf]


def user_event(name):
    """Encode a Serf user event message."""
    fields = {"LTime": 50, "Name": name, "Payload": b"", "CC": False}
    return b"\x03" + write(dict(sorted(fields.items())))


async def test_python_and_serf_members_exchange_tags_messages_and_leaves(tmp_path):
    async with serf("s1", tmp_path) as one, serf("s2", tmp_path, join=one.address) as two:
        where = f"{new_host()}:{PORT}"
        settings = config("py", tags={"in": "python"})
        async with open_member("py", where, join=[one.address], config=settings) as member:
            for agent in (one, two):
                await until(lambda agent=agent: agent.sees("py"))
                assert agent.members()["py"]["tags"] == {"in": "python"}
                assert (await member.wait_member(agent.name)).tags == {"in": "go"}
            member.update_tags({"zone": "a"})
            await until(lambda: two.members()["py"]["tags"] == {"in": "python", "zone": "a"})

            with member.events() as events, trio.fail_after(PATIENCE):
                one.event("deploy", "now")
                async for event in events:
                    if isinstance(event, MessageReceived) and b"deploy" in event.payload:
                        break
            member.send("s1", user_event("by-datagram"))
            await member.send_reliable("s1", user_event("by-stream"))
            member.broadcast(user_event("by-gossip"))
            for way in ("by-datagram", "by-stream", "by-gossip"):
                await until(lambda way=way: f"user-event: {way}" in one.log)
            await until(lambda: "user-event: by-gossip" in two.log)
            assert await member.leave() == 2
            await until(lambda: not one.sees("py") and not two.sees("py"))
        assert [*one.complaints(), *two.complaints()] == []


async def test_a_killed_member_is_detected_as_failed_and_can_rejoin(tmp_path):
    async with serf("s1", tmp_path) as one, serf("s2", tmp_path, join=one.address) as two:
        where = f"{new_host()}:{PORT}"
        command = [sys.executable, "-m", "trio_gossip", "agent", "--name=py", f"--bind={where}"]
        command += ["--wire=memberlist", "--user-versions=2,5,4", f"--join={one.address}", "--json"]
        command += ["--no-control"]
        async with open_member("watch", f"{new_host()}:{PORT}", config=config("watch")) as watch:
            await watch.join([one.address])
            async with trio.open_nursery() as nursery:
                agent = await nursery.start(trio.run_process, command)
                await until(lambda: two.sees("py"))
                # While briefly stopped, the agent is suspected; it then refutes the suspicion.
                agent.send_signal(signal.SIGSTOP)
                before = (await watch.wait_member("py", state="suspect")).incarnation
                agent.send_signal(signal.SIGCONT)
                assert (await watch.wait_member("py")).incarnation > before
                assert one.sees("py")
                agent.kill()
                nursery.cancel_scope.cancel()
            two.process.kill()
            with trio.fail_after(PATIENCE):
                await watch.wait_member("py", state="failed")
                await watch.wait_member("s2", state="failed")
            await until(lambda: one.sees("py", "failed"))
            async with open_member("py", where, join=[one.address], config=config("py")):
                await until(lambda: one.sees("py"))
        assert one.complaints("s2", two.address, "py", where) == []


@attrs.define(eq=False)
class DatagramFilter:
    """A transport wrapper that drops all datagrams to and from one host."""

    transport: object
    host: str

    def install(self):
        send, receive = self.transport.send_packet, self.transport.receive_packets

        def send_packet(data, address, peer_name=None):
            if address.host != self.host:
                send(data, address, peer_name)

        async def receive_packets():
            while packets := await receive():
                if kept := [each for each in packets if each[1].host != self.host]:
                    return kept
            return packets

        self.transport.send_packet = send_packet
        self.transport.receive_packets = receive_packets


async def test_indirect_probes_work_through_a_serf_intermediary(tmp_path):
    """Datagrams between us and one agent are dropped. It would warn if indirect probes failed."""
    async with (
        serf("s1", tmp_path) as one,
        serf("s2", tmp_path, join=one.address) as two,
        await open_socket_transport(new_host(), PORT) as transport,
    ):
        DatagramFilter(transport, two.host).install()
        async with open_cluster(config("py", stream_pings=False), transport) as member:
            await member.join([one.address])
            await until(lambda: two.sees("py"))
            statistics = partial(trio.from_thread.run_sync, member.statistics)
            await until(lambda: statistics().engine.counters.get("probe_acked_indirectly", 0) >= 3)
            assert two.sees("py")
            assert member.member("s2").state == "alive"
            # Check before leaving: if we leave during a probe, the intermediary's ping goes
            # unanswered.
            assert two.complaints("Refuting") == []


async def test_encrypted_serf_agents_join_through_a_python_member(tmp_path):
    key = os.urandom(32)
    ring = Keyring([Key(key)])
    where = f"{new_host()}:{PORT}"
    async with open_member("py", where, keyring=ring, config=config("py")) as member:
        text = base64.b64encode(key).decode()
        async with serf("s1", tmp_path, join=where, key=text) as one:
            await until(lambda: one.sees("py"))
            await member.wait_member("s1")
            async with serf("s2", tmp_path, join=where, key=text) as two:
                await until(lambda: two.sees("s1") and two.sees("py") and one.sees("s2"))
            await member.send_reliable("s1", user_event("sealed"))
            await until(lambda: "user-event: sealed" in one.log)
            assert one.complaints("s2") == []
