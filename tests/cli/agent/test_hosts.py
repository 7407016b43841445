"""Agents on separate hosts with addresses and firewalls, built from bridged network namespaces."""

import json
from contextlib import AsyncExitStack

import pytest
import trio

from tests.cli.processes import PATIENCE, running
from tests.hosts import hosts

pytestmark = pytest.mark.usefixtures("shared_key")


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
