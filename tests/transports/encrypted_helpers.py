"""Helpers for the encryption tests: connected sealers, transports and keyrings."""

import trio

from tests.clocks import START
from trio_gossip import Address
from trio_gossip_transports import EncryptedTransport, Keyring
from trio_gossip_transports._encrypted.sealing.native import NativeSealer

K1, K2, K3 = (bytes([number]) * 32 for number in (1, 2, 3))

A, B, C = (Address(name, 1) for name in "abc")


def switched(old=K1, new=K2):
    """Return a keyring in the middle of a rotation: it uses the new key, and has the old one."""
    ring = Keyring([old, new])
    ring.use(new)
    return ring


def rotated(ring, *, leaked=False):
    """Run a complete rotation from the first key to the second."""
    ring.install(K2)
    ring.use(K2)
    ring.remove(K1, grace=0.0 if leaked else None)
    return ring


# -- packet sealers --------------------------------------------------------------------


def sealer(*keys, label=b""):
    return NativeSealer(Keyring(keys or [K1]), label)


class Wire:
    """A fake network that delivers datagrams between sealers instantly and records each."""

    def __init__(self, **sealers):
        self.at = {Address(host, 1): each for host, each in sealers.items()}
        self.recorded = []
        self.delivered = []
        self.troubles = []
        self.now = START

    def send(self, source, target, data):
        here, there = Address(source, 1), Address(target, 1)
        self.carry(here, self.at[here].seal(data, there, self.now))

    def carry(self, source, outgoing):
        for data, target in outgoing:
            self.recorded.append((data, source, target))
            if target in self.at:
                self.arrive(data, source, target)

    def arrive(self, data, source, target):
        opened = self.at[target].open(data, source, self.now)
        self.delivered += [(target, each) for each in opened.packets]
        if opened.trouble is not None:
            self.troubles.append((target, str(opened.trouble)))
        self.carry(target, opened.outgoing)

    def kinds(self):
        """Return the first byte of each recorded datagram."""
        return [data[0] for data, _, _ in self.recorded]


def session(*, label=b""):
    """Create sealers ``a`` and ``b``, with a session established from ``a`` to ``b``."""
    a, b = sealer(label=label), sealer(label=label)
    wire = Wire(a=a, b=b)
    wire.send("a", "b", b"first")
    assert wire.delivered == [(B, b"first")]
    wire.delivered.clear()
    return wire, a, b


def sealed(source, target, data):
    """Encrypt one packet in an established session."""
    [(datagram, _)] = source.seal(data, Address(target, 1), START)
    return datagram


# -- transports -------------------------------------------------------------------------


def sealing(network, name, *keys, ring=None, label=b"", **options):
    """Return an encrypted transport on an in-memory network."""
    ring = ring or Keyring(keys or [K1])
    return EncryptedTransport(network.transport(name), ring, label, **options)


async def establish_sessions(*transports):
    """Establish sessions between all transports, as their first packets would."""
    with trio.fail_after(10):
        for one in transports:
            for other in transports:
                one.send_packet(b"acquaint", other.local_address)
                got = []
                while b"acquaint" not in got:
                    for each in transports:
                        got += [packet.data for packet in each.receive_packets_nowait()]
                    await trio.sleep(0.001)
