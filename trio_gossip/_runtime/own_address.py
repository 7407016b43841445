"""The address that a member advertises, if it listens on all interfaces and was not given one.

The address chosen at startup is only a guess, until the route to another host settles it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from trio_gossip._model.failures import Reached
from trio_gossip._runtime.exposure import is_loopback
from trio_gossip.engine.outputs import Remark

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from trio_gossip._model.addresses import Address
    from trio_gossip._runtime.driver import Driver
    from trio_gossip.services._finding.peers import Peers


class OwnAddress:
    """The component that keeps the advertised address one that other hosts can reach."""

    def __init__(
        self, driver: Driver, peers: Peers, seed_targets: Callable[[], list[Address]]
    ) -> None:
        self._driver = driver
        self._peers = peers
        self._seed_targets = seed_targets
        self._is_settled = False
        """Whether the address has been chosen while another host was known."""

    def refresh(self, *dialled: Address) -> None:
        """Advertise a new address if the current one has changed, or peers cannot reach it."""
        driver = self._driver
        if driver.config.advertise is not None or not driver.transport.local_address.is_wildcard:
            return  # the user has chosen the address

        knows_other_host = bool(self._peers.remote)
        # Even a settled address is given up if peers have failed to reach this member there.
        keep = knows_other_host and self._is_settled and driver.engine.reached is not Reached.NO
        if knows_other_host and not self._awaits_seeds():
            self._is_settled = True

        name = driver.config.name
        members = [member.address for member in driver.engine.members() if member.name != name]
        # Seeds come before members, which may themselves advertise a wrong address so far.
        destinations = [*dialled, *self._seed_targets(), *members]
        # The route to this host itself says nothing about what others reach, so it comes last.
        destinations.sort(key=lambda address: self._peers.is_own(address.host))
        driver.move(driver.transport.address_for(destinations, keep=keep))

    def _awaits_seeds(self) -> bool:
        """Return whether the first join may yet show a better guide than the members' addresses.

        A new worker may hear of other hosts from a neighbour, before its seeds have resolved.
        """
        is_joining = self._driver.features.readiness.first_join.is_under_way
        return is_joining and all(self._peers.is_own(each.host) for each in self._seed_targets())

    def warn_of_loopback(self, targets: Sequence[Address]) -> None:
        """Warn if this member advertises a loopback address while a seed's targets are remote.

        A host's own name often resolves to loopback on that host, as on Debian.
        """
        me = self._driver.engine.local.address
        if not is_loopback(me):
            return
        if any(is_loopback(target) or self._peers.is_own(target.host) for target in targets):
            return
        if self._driver.config.advertise is not None:
            remedy = "give it a keyring if it has none, and advertise no loopback address"
        elif self._driver.transport.local_address.is_wildcard:
            remedy = "this host has no other address yet"
        else:
            remedy = (
                "bind it to the address of an interface, or to 0.0.0.0, and not to a name that"
                " resolves to loopback on this host"
            )
        text = f"no other host can reach this member at {me}: {remedy}"
        self._driver.remark(Remark("loopback", text))
