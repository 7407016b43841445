"""Mutants of the search, which must find a member's own cluster and notice when that refuses it."""

from tests.mutants.catalogue import mutant
from trio_gossip.codec._beacon import Kinship
from trio_gossip.services._finding.finding import Finding
from trio_gossip.services._finding.place import Place
from trio_gossip.services._finding.search import Search


@mutant("slip: a successful join is taken for proof that nobody refuses this member")
def a_join_ends_without_a_look_at_refusals(patch):
    """Become ready after the first join, so that workers with a wrong key found a cluster."""
    patch.returns(Finding, "doubts", [])


@mutant("slip: a seed that was empty once is assumed to stay so")
def a_seed_is_searched_only_once(patch):
    """Search no place in the periodic rounds, so that a seed that starts later is never found."""
    patch.wrap(Finding, "_is_open", lambda original, self, place: bool(place.pending))


@mutant("slip: a process that responds to a beacon query is taken for one of this cluster")
def strangers_are_dialled(patch):
    """Dial the processes of other clusters, which fills their logs with warnings."""

    def is_ours(original, self, port, beacon, *, is_named):
        return original(self, port, beacon._replace(kinship=Kinship.SAME), is_named=is_named) or (
            port in self.ports
        )

    patch.wrap(Place, "is_ours", is_ours)


@mutant("slip: a port that does not respond to a beacon query is taken for closed")
def silent_ports_are_not_dialled(patch):
    """Pass over silent ports, so that members without beacons are never found."""
    patch.returns(Search, "_wants_silent", False)


@mutant("slip: a refusal ends only when the refusing port is seen closed")
def a_refusal_never_expires(patch):
    """Keep the refusal of a host that has vanished, so that the member never becomes ready."""

    def find_refusal(original, self, established_seconds, now):
        for place in self._all_places():
            place.refusals = {p: r._replace(seen_at=now) for p, r in place.refusals.items()}
        return original(self, established_seconds, now)

    patch.wrap(Finding, "find_refusal", find_refusal)
