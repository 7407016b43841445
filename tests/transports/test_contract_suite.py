"""The conformance suite passes wrapped transports as it is, and names the rule of a broken one."""

import errno
import subprocess
import sys
from contextlib import suppress

import pytest
import trio

from tests.transports.encrypted_helpers import K1
from tests.transports.tls_helpers import over
from trio_gossip import Address, Packet
from trio_gossip.testing import TransportContract
from trio_gossip_transports import EncryptedTransport, Keyring, MemoryNetwork

TESTS = [name for name in dir(TransportContract) if name.startswith("test_")]


class InMemory(TransportContract):
    virtual_time = True
    every_name_is_an_address = True
    network = None

    def wrap(self, inner, name):
        return inner

    async def open_transport(self, name):
        self.network = self.network or MemoryNetwork(latency=0.0005)
        return self.wrap(self.network.transport(name), name)


@pytest.mark.long
class TestKeyringAroundTLS(InMemory):
    def wrap(self, inner, name):
        return EncryptedTransport(over(inner, name), Keyring([K1]))


# -- broken transports: each function replaces the method that it is given ---------------


def truncates(send, data, *target):
    send(data[:1000], *target)


def has_no_limit(send, data, *target):
    with suppress(ValueError):
        send(data, *target)


def sends_nothing(send, data, *target):
    pass


async def hides_the_source(receive):
    return [Packet(data, Address("x", 1)) for data, _ in await receive()]


async def waits_after_receiving(receive):
    batch = await receive()
    await trio.sleep(0.01)
    return batch


async def waits_after_accepting(accept):
    accepted = await accept()
    await trio.sleep(0.01)
    return accepted


async def hides_refusals(open_stream, *target):
    try:
        return await open_stream(*target)
    except OSError:
        raise OSError(errno.ENOENT, "no such file") from None


async def waits_before_closing(aclose):
    await trio.lowlevel.checkpoint()
    await aclose()


def breaking(method, fault):
    class Broken(InMemory):
        def wrap(self, inner, name):
            original = getattr(inner, method)
            setattr(inner, method, lambda *arguments: fault(original, *arguments))
            return inner

    return Broken()


@pytest.mark.long
@pytest.mark.parametrize(
    ("method", "fault", "test", "rule"),
    [
        ("send_packet", truncates, "packets_up_to", "never altered"),
        ("send_packet", has_no_limit, "a_packet_over", "raises ValueError"),
        ("send_packet", sends_nothing, "many_streams", "A first packet reaches"),
        ("receive_packets", hides_the_source, "a_packet_arrives", "as its source"),
        ("receive_packets", waits_after_receiving, "a_cancelled_receive", "loses no packet"),
        ("accept_stream", waits_after_accepting, "a_cancelled_accept", "loses no stream"),
        ("open_stream", hides_refusals, "a_dial_to_nobody", "ECONNREFUSED"),
        ("aclose", waits_before_closing, "a_cancelled_close", "even if it is cancelled"),
    ],
)
def test_a_failure_names_the_broken_rule(method, fault, test, rule):
    [name] = [name for name in TESTS if name.startswith(f"test_{test}")]
    getattr(InMemory(), name)()
    with pytest.raises(AssertionError, match=f"^Broken rule: .*{rule}.*\nFound: ."):
        getattr(breaking(method, fault), name)()


@pytest.mark.long
def test_a_receive_that_never_yields_is_found_to_starve_other_tasks():
    class Greedy(InMemory):
        def wrap(self, inner, name):
            receive = inner.receive_packets

            async def receive_greedily():
                return inner.receive_packets_nowait() or await receive()

            inner.receive_packets = receive_greedily
            return inner

    with pytest.raises(AssertionError, match="Broken rule: Other tasks keep running"):
        Greedy().test_a_flood_does_not_starve_other_tasks()


@pytest.mark.parametrize("name", TESTS)
def test_a_suite_that_opens_nothing_says_what_to_define(name):
    with pytest.raises(AssertionError, match="must define open_transport"):
        getattr(TransportContract(), name)()


@pytest.mark.long
def test_the_suite_is_loaded_on_demand_and_needs_no_pytest():
    script = """
import sys
sys.modules["pytest"] = None
import trio_gossip.testing
assert "trio" not in sys.modules
from trio_gossip.testing import TransportContract
assert "trio_gossip_transports" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", script], check=True, timeout=60)
