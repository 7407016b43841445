"""Exclusion: peers keep declaring this member failed, although it reaches them and refutes that.

This happens when the advertised address stops leading to the member. Peers do not dial back a
member that they have reaped, so ``_detector/reachability.py`` can miss it. A peer whose rules of
admission refuse the refutation looks the same from here. The result is only reported. It stays out
of ``Engine.reached``, which also makes a member change its address.

Declarations form a series, and the member is excluded once a series has lasted::

    input                                   effect
    --------------------------------------  ------------------------------------------------------
    a declaration                           starts a series, or continues it
    a declaration of a higher incarnation   starts a new series: a refutation was accepted between
    a ping from an accuser of the series    ends it: the address works, and that peer may be deaf
    no declaration for ``QUIET_SECONDS``    ends it

On memberlist's wire format, a member never hears that it has failed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._util.lru import LRUDict

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address

EXCLUDED_SECONDS: Final = 30.0
"""Seconds that a series of declarations must span. After a pause or a partition, they arrive only
until the peers have received the refutation.
"""

QUIET_SECONDS: Final = 15.0
"""Seconds without a declaration after which a series has ended. A peer that counts this member as
failed says so whenever this member probes it.
"""

ACCUSERS_MAX: Final = 64
"""Maximum number of accusers that a series remembers. The one that was heard least recently is
forgotten, so that its ping does not end the series.
"""


@attrs.define
class _Series:
    """Declarations with no sign between them that the peers have accepted this member again."""

    incarnation: int
    first_at: float
    last_at: float
    accusers: LRUDict[str, None] = attrs.Factory(LRUDict[str, None])


class Exclusion:
    """The rule that decides whether peers keep declaring this member failed."""

    def __init__(self) -> None:
        self._series: _Series | None = None

    def declared_failed(self, accuser: str, incarnation: int, now: float) -> None:
        """Record that ``accuser`` counts this member as failed at ``incarnation``."""
        series = self._running_series(now)
        if series is None or incarnation > series.incarnation:
            series = _Series(incarnation, first_at=now, last_at=now)
            self._series = series
        series.last_at = now
        series.accusers.put(accuser, None, ACCUSERS_MAX)

    def pinged(self, peer: str) -> None:
        # Another peer's ping proves nothing: it may come from this side of a firewall.
        if self._series is not None and peer in self._series.accusers:
            self._series = None

    def is_excluded(self, now: float) -> bool:
        """Return whether the declarations have lasted, and still go on."""
        series = self._running_series(now)
        return series is not None and series.last_at - series.first_at >= EXCLUDED_SECONDS

    def _running_series(self, now: float) -> _Series | None:
        if self._series is None or now - self._series.last_at > QUIET_SECONDS:
            return None
        return self._series


def describe_exclusion(address: Address) -> str:
    """Return the consequence and the remedy for an excluded member that advertises ``address``."""
    return (
        "other members keep declaring this one failed although it reaches them, so they may run its"
        f" jobs too: check that {address} leads to it over UDP and TCP, or set advertise to an"
        " address that they can reach. If they can, check whether their allowed_networks or admit"
        " hook excludes this member"
    )
