"""The address that a member advertises, if it was given a host name.

A host can get another address, and a recreated pod's name can still have its predecessor's. But DNS
can also be wrong, so a new answer counts only while the current address does not work. A
firewall looks the same as a lost address, so the member keeps trying the address that has worked.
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


class AdvertisedName:
    """The component that looks up this member's host name while it needs another address."""

    def __init__(self, driver: Driver, name: Address) -> None:
        self._driver = driver
        self._name = name
        self._failed_checks = 0
        """The number of consecutive checks at which this member has counted as failed."""
        self._reached_checks = 0
        """The number of consecutive checks at which it has counted as reached."""
        self._fallback = driver.engine.local.address
        """The latest address that has worked or, until one has, the name's first address."""
        self._has_fallback_worked = False

    async def run(self) -> None:
        """Follow the name until cancelled."""
        while True:
            for _ in range(_CHECKS_PER_LOOKUP):
                await trio.sleep(_CHECK_SECONDS)
                self._check()
            if not self._needs_address():
                continue
            addresses = await self._look_up()
            if not self._needs_address():  # a slow lookup can outlast the trouble
                continue
            if not self._is_unresolved:
                self._advertise(self._choose_next(addresses))
            elif addresses:
                self._advertise(self._choose_first(addresses))

    def _check(self) -> None:
        """Count the evidence for and against the current address."""
        self._failed_checks = self._failed_checks + 1 if self._counts_as_failed else 0
        self._reached_checks = self._reached_checks + 1 if self._counts_as_reached else 0
        if self._reached_checks >= _REACHED_CHECKS:
            self._fallback = self._driver.engine.local.address
            self._has_fallback_worked = True

    @property
    def _is_unresolved(self) -> bool:
        return self._driver.config.advertise is None

    @property
    def _counts_as_failed(self) -> bool:
        return trio.current_time() - self._driver.declared_failed_at <= _CHECK_SECONDS

    @property
    def _counts_as_reached(self) -> bool:
        # `reached` alone proves nothing: it also counts traffic that was sent to a former address.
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
        """Return the name's usable addresses, or none if the lookup fails."""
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
        if self._belongs_to_peer(address):
            return False
        bound = self._driver.transport.local_address
        is_dual_stack = bound.host == "::"
        return is_dual_stack or _is_ipv6(address) == _is_ipv6(bound)

    def _belongs_to_peer(self, address: Address) -> bool:
        engine = self._driver.engine
        own_name = engine.local.name
        return any(peer.address == address and peer.name != own_name for peer in engine.members())

    def _choose_first(self, addresses: list[Address]) -> Address:
        """Return the address to advertise when the name resolves for the first time."""
        detected = self._driver.engine.local.address
        if detected in addresses:
            return detected
        same_family = (found for found in addresses if _is_ipv6(found) == _is_ipv6(detected))
        return next(same_family, addresses[0])

    def _choose_next(self, addresses: list[Address]) -> Address:
        """Return the address to try next: each of the name's in turn, and then the fallback."""
        current = self._driver.engine.local.address
        fallback = self._fallback
        if self._has_fallback_worked and fallback in addresses:  # the trouble has another cause
            return fallback
        # DNS may shuffle its answers. In sorted order, each address gets its turn.
        turns = sorted(set(addresses) - {fallback})
        turns.sort(key=lambda address: _is_ipv6(address) != _is_ipv6(fallback))
        if not self._belongs_to_peer(fallback):
            turns.append(fallback)
        if current in turns:
            return turns[(turns.index(current) + 1) % len(turns)]
        return turns[0] if turns else current

    def _advertise(self, address: Address) -> None:
        driver = self._driver
        before = driver.engine.local.address
        was_unresolved = self._is_unresolved
        with suppress(ConfigError):  # a custom transport can resolve a name to anything
            driver.advertise(address)
        if was_unresolved and not self._has_fallback_worked:
            self._fallback = driver.engine.local.address
        if driver.engine.local.address == before:
            return
        self._failed_checks = 0
        self._reached_checks = 0
        if not was_unresolved:
            text = (
                f"advertise {self._name}: others cannot reach this member at {before},"
                f" so it now advertises {address}"
            )
            driver.remark(Remark(f"advertised {address}", text))


def _is_ipv6(address: Address) -> bool:
    return ":" in address.host
