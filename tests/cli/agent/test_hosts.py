"""Agents on separate hosts with addresses and firewalls, built from bridged network namespaces."""

import json
import shutil
import subprocess
from contextlib import AsyncExitStack, contextmanager

import pytest
import trio

from tests.cli.processes import PATIENCE, running

TOOLS = ("unshare", "nsenter", "ip")
FIREWALL = (
    "table inet filter { chain input { type filter hook input priority 0; policy drop;"
    ' iifname "lo" accept; ct state established,related accept; meta l4proto icmp accept; }; }'
)
"""A typical host firewall, which allows replies and blocks new inbound connections."""


class Host:
    """A network namespace that exists while its keeper process runs."""

    def __init__(self):
        keep = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo here; exec sleep 600"]
        self.keeper = subprocess.Popen(keep, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.is_ready = self.keeper.stdout.readline() == b"here\n"
        self.prefix = ["nsenter", "--target", str(self.keeper.pid), "--net"]

    def ip(self, command):
        subprocess.run([*self.prefix, "ip", *command.split()], check=True, timeout=30)

    def move(self, address):
        """Replace all addresses of the host with ``address``."""
        self.ip("address flush dev eth0")
        self.ip(f"address add {address}/24 dev eth0")

    def raise_firewall(self):
        if shutil.which("nft") is None:
            pytest.skip("needs nft")
        run = subprocess.run([*self.prefix, "nft", FIREWALL], check=False, timeout=30)
        if run.returncode:
            pytest.skip("the kernel of this machine has no nftables")

    def close(self):
        self.keeper.kill()
        self.keeper.wait()
        self.keeper.stdout.close()


@contextmanager
def hosts(count, addresses=None):
    """Create hosts with one link each, optionally addressed by a pattern like
    ``"10.9.0.{}/24"``.
    """
    if any(shutil.which(tool) is None for tool in TOOLS):
        pytest.skip(f"needs {', '.join(TOOLS)}")
    made = []
    try:
        for _ in range(count + 1):
            made.append(Host())
            if not made[-1].is_ready:
                pytest.skip("this machine does not allow creating network namespaces")
        switch, *found = made
        switch.ip("link add switch type bridge")
        switch.ip("link set switch up")
        for number, host in enumerate(found):
            peer = f"type veth peer name eth0 netns {host.keeper.pid}"
            switch.ip(f"link add port{number} {peer}")
            switch.ip(f"link set port{number} master switch up")
            host.ip("link set eth0 up")
            if addresses is not None:
                host.ip(f"address add {addresses.format(number + 1)} dev eth0")
        yield found
    finally:
        for host in made:
            host.close()


def agent_on(host, name, *options, listen="0.0.0.0:7946"):
    bound = ["--json", "--profile", "local", "--name", name, "--bind", listen]
    return running("agent", *bound, *options, prefix=host.prefix)


@pytest.mark.long
@pytest.mark.sockets
async def test_the_advertised_address_follows_changes_of_the_host_address():
    with hosts(2) as (first, second):
        first.move("10.9.0.1")
        async with agent_on(first, "a") as a:
            started = await a.event("started")
            assert started["member"]["address"] == "10.9.0.1:7946", (
                "a host without a default route must advertise its interface address"
            )
            join = ("--join", "10.9.0.1")
            # The program starts before the network is up, as at boot.
            async with agent_on(second, "b", *join) as b:
                await b.event("started")
                second.move("10.9.0.2")
                joined = await a.member_event("member_joined", "b")
                assert joined["member"]["address"] == "10.9.0.2:7946"
                second.move("10.9.0.77")
                with trio.fail_after(15.0):
                    moved = await a.member_event("member_updated", "b")
                assert moved["member"]["address"] == "10.9.0.77:7946"


@pytest.mark.long
@pytest.mark.sockets
async def test_a_killed_member_is_declared_failed_after_source_addresses_change():
    """Hosts get a new temporary IPv6 address each day, and keep answering at the previous one."""
    with hosts(3, "fd00::{}/64 nodad") as found:
        async with AsyncExitStack() as stack:
            agents = []
            for host, name in zip(found, "abc", strict=True):
                join = ("--join", "fd00::1") if agents else ()
                entering = agent_on(host, name, *join, listen="[::]:7946")
                agents.append(await stack.enter_async_context(entering))
                await agents[-1].event("join_result" if join else "started")
            for agent in agents[:2]:
                await agent.member_event("member_joined", "c")
            for number, host in enumerate(found, 1):
                host.ip(f"address add fd00::{number}:1/64 dev eth0 nodad")
                host.ip(f"address change fd00::{number}/64 dev eth0 preferred_lft 0")
            agents[2].process.kill()
            with trio.fail_after(PATIENCE):  # each false recovery would print another line
                for agent in agents[:2]:
                    failed = await agent.member_event("member_failed", "c")
                    assert failed["member"]["address"] == "[fd00::3]:7946"


@pytest.mark.long
@pytest.mark.sockets
async def test_a_member_behind_a_firewall_logs_which_port_to_open():
    """Its outbound datagrams keep the firewall open for replies, so its peers see it alive."""
    with hosts(3, "10.9.0.{}/24") as found:
        found[2].raise_firewall()
        async with agent_on(found[0], "a") as a:
            await a.event("started")
            join = ("--join", "10.9.0.1")
            async with agent_on(found[1], "b", *join), agent_on(found[2], "c", *join) as c:
                await c.error_line(b"let TCP through to port 7946")
                await c.type(b"hello\n")
                await a.event("message_received", payload="hello")
                events = [json.loads(line)["event"] for line in a.lines]
                assert events == ["started", "member_joined", "member_joined", "message_received"]


@pytest.mark.long
@pytest.mark.sockets
async def test_vms_with_the_same_nat_address_advertise_a_reachable_address():
    """Every Vagrant VM has the NAT address 10.0.2.15, which reaches none of the other VMs."""
    with hosts(2, "10.9.0.{}/24") as (first, second):
        for host in (first, second):
            host.ip("link add nat0 type bridge")
            host.ip("link set nat0 up")
            host.ip("address add 10.0.2.15/24 dev nat0")
            host.ip("route add default via 10.0.2.2")
        async with agent_on(first, "a") as a, agent_on(second, "b", "--join", "10.9.0.1") as b:
            assert (await a.event("started"))["member"]["address"] == "10.0.2.15:7946"
            joined = await a.member_event("member_joined", "b")
            assert joined["member"]["address"] == "10.9.0.2:7946"
            updated = await b.member_event("member_updated", "a")
            assert updated["member"]["address"] == "10.9.0.1:7946"
