"""The address that a member advertises, if it was given a host name.

A host can get another address, and a recreated pod's name can still have its predecessor's. But DNS
can also be wrong, or lead to this member's successor on another host. Peers cannot tell two
processes with one name and one address apart, so both would run the same jobs.

A member therefore moves only while the others cannot reach it, and never from an address of its own
host to a foreign one. Behind NAT every public address is foreign, so there it trusts the name. It
also trusts the name's first answer, even if that comes after the start.

In a later answer, it prefers local addresses: its current one if that has worked, and then the one
that routes to its peers. If the name lists no local address, the member keeps its address for as
long as the name has it.

A member that is cut off gets no reports, so it follows its name only once it has contact again.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from trio_gossip._model.errors import ConfigError
from trio_gossip._model.failures import Reached
from trio_gossip._runtime.driver import canonical_address
from trio_gossip._runtime.exposure import is_loopback
from trio_gossip._runtime.lookups import resolve
from trio_gossip._runtime.seed_names import LOOK_UP_SECONDS
from trio_gossip.engine.outputs import Remark

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip._runtime.driver import Driver

ANSWER_SECONDS: Final = 30.0
"""Maximum seconds that a running member waits for its advertised host name to resolve. It then
keeps its address until the next lookup.
"""

_CHECKS_PER_LOOKUP: Final = 3
_CHECK_SECONDS: Final = LOOK_UP_SECONDS / _CHECKS_PER_LOOKUP

_FAILED_CHECKS: Final = 4
"""Number of consecutive checks at which the member must count as failed. After a pause or a
partition it does so too, but only until the others have received its refutation.
"""

_REACHED_CHECKS: Final = 4
"""Number of consecutive checks at which the member must be reached, and not count as failed, to
show that its address works. The others need time to find out that it does not.
"""

_DOUBT_SECONDS: Final = 100.0
"""Seconds after a declared failure in which ``reached`` does not show that the address works. The
declarations also cease if a firewall blocks them, and ``reached`` can take this long to notice.
"""

_TWO_RUNNERS: Final = (
    "that is normal behind NAT, but if its successor is there, stop this process,"
    " or both can run the same job"
)


class AdvertisedName:
    """The component that looks up this member's host name while it needs another address."""

    def __init__(self, driver: Driver, name: Address) -> None:
        self._driver = driver
        self._name = name
        self._failed_checks = 0
        """The number of consecutive checks at which this member has counted as failed."""
        self._has_had_own_address = False
        """Whether the name has ever led to this host, which shows that it is not behind NAT."""
        self._reached_checks = 0
        """The number of consecutive checks at which it has counted as reached."""
        self._proven_address: Address | None = None
        """The latest address that has been shown to work."""

    async def run(self) -> None:
        """Follow the name until cancelled."""
        while True:
            # This is noted early: when the member has to move, its host may have lost the address.
            if not self._is_unresolved and self._is_own(self._driver.engine.local.address):
                self._has_had_own_address = True
            for _ in range(_CHECKS_PER_LOOKUP):
                await trio.sleep(_CHECK_SECONDS)
                self._check()
            if not self._needs_address():
                continue
            addresses = await self._look_up()
            if not addresses or not self._needs_address():  # a slow lookup can outlast the trouble
                continue
            with suppress(ConfigError):  # a custom transport can resolve a name to anything
                if self._is_unresolved:
                    self._take_first_answer(self._choose(addresses))
                else:
                    self._follow(addresses)

    def _check(self) -> None:
        """Collect the evidence for and against the current address."""
        self._failed_checks = self._failed_checks + 1 if self._counts_as_failed else 0
        self._reached_checks = self._reached_checks + 1 if self._counts_as_reached else 0
        if self._reached_checks >= _REACHED_CHECKS:
            self._proven_address = self._driver.engine.local.address

    def _advertise(self, address: Address) -> None:
        self._driver.advertise(address)
        self._failed_checks = 0
        self._reached_checks = 0

    @property
    def _is_unresolved(self) -> bool:
        return self._driver.config.advertise is None

    @property
    def _counts_as_failed(self) -> bool:
        return trio.current_time() - self._driver.declared_failed_at <= _CHECK_SECONDS

    @property
    def _counts_as_reached(self) -> bool:
        has_traffic = self._driver.engine.reached not in (Reached.NO, Reached.UNKNOWN)
        since_failure = trio.current_time() - self._driver.declared_failed_at
        return has_traffic and since_failure > _DOUBT_SECONDS

    def _needs_address(self) -> bool:
        # Isolation is no evidence against the address: the others may be cut off, or gone.
        if self._is_unresolved or self._driver.engine.reached is Reached.NO:
            return True
        # Peers dial back only an address in their tables, so `reached` misses a reaped member.
        # But they respond to each of its pings by saying that it has failed.
        return self._failed_checks >= _FAILED_CHECKS and self._counts_as_failed

    async def _look_up(self) -> list[Address]:
        found: list[Address] = []
        with trio.move_on_after(ANSWER_SECONDS), suppress(OSError):
            found = await resolve(self._driver.transport, self._name)
        usable = [address for address in map(canonical_address, found) if self._is_usable(address)]
        if found and not usable:
            text = (
                f"advertise {self._name}: ignoring the answer {found[0]}, because others could not"
                " reach this member there; check the name's addresses and bind"
            )
            self._driver.remark(Remark("advertised name unusable", text))
        return usable

    def _is_usable(self, address: Address) -> bool:
        """Return whether other members could reach this member at an address."""
        me = self._driver.engine.local
        # A filtering resolver responds with one of these two for a name that it blocks.
        if address.is_wildcard:
            return False
        if is_loopback(address) and not is_loopback(me.address):
            return False
        if address in self._peer_addresses():
            return False
        bound = self._driver.transport.local_address
        is_dual_stack = bound.host == "::"
        return is_dual_stack or _is_ipv6(address) == _is_ipv6(bound)

    def _peer_addresses(self) -> list[Address]:
        engine = self._driver.engine
        return [peer.address for peer in engine.members() if peer.name != engine.local.name]

    def _take_first_answer(self, address: Address) -> None:
        was_own = self._is_own(self._driver.engine.local.address)
        self._advertise(address)
        if was_own and not self._is_own(address):
            text = f"advertise {self._name}: this member now advertises {address}; {_TWO_RUNNERS}"
            self._driver.remark(Remark(f"advertised {address}", text))

    def _follow(self, addresses: list[Address]) -> None:
        """Move to a better address of the name, or warn if it may be that of a successor."""
        current = self._driver.engine.local.address
        own = [address for address in addresses if self._is_own(address)]
        if current in own and current == self._proven_address:
            return  # this address has worked, and the host's others may never do so

        # A name can also list a predecessor's address, or an interface that no peer reaches.
        routed_host = self._host_towards_peers()
        routed = [address for address in addresses if address.host == routed_host]
        # Behind NAT, an own IPv6 address is no reason to leave the public IPv4 one.
        own_of_family = [address for address in own if _is_ipv6(address) == _is_ipv6(current)]
        candidates = routed or own_of_family or addresses
        if current in candidates:  # the trouble has another cause, such as a firewall
            return

        text = f"advertise {self._name}: others cannot reach this member at {current}"
        if self._has_had_own_address:
            candidates = [address for address in candidates if address in own]
        if not candidates:
            text += (
                f", and it does not listen on the name's new address {addresses[0]}; stop this"
                " process if it has been replaced, or else check the name and bind, and restart it"
            )
            self._driver.remark(Remark("advertised name moved", text))
            return

        address = self._choose(candidates)
        self._advertise(address)
        text += f", so it now advertises {address}"
        if not self._is_own(address):
            text += f"; {_TWO_RUNNERS}"
        self._driver.remark(Remark(f"advertised {address}", text))

    def _choose(self, addresses: list[Address]) -> Address:
        """Return the current address if it is among these, or else prefer one of its family."""
        current = self._driver.engine.local.address
        if current in addresses:
            return current
        same_family = (found for found in addresses if _is_ipv6(found) == _is_ipv6(current))
        return next(same_family, addresses[0])

    def _host_towards_peers(self) -> str | None:
        """Return the host that this member would advertise if it had been given no name."""
        with suppress(OSError):  # a custom transport need not know its address
            return self._driver.transport.address_for(self._peer_addresses(), keep=False).host
        return None

    def _is_own(self, address: Address) -> bool:
        locator = self._driver.transport.locator
        if locator is None:  # a custom transport tells only one of its addresses
            return address.host == self._host_towards_peers()
        return locator.is_own(address.host)


def _is_ipv6(address: Address) -> bool:
    return ":" in address.host
