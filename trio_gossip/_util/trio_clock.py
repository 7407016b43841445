"""The real clock for trio, in its own module so that reading the time does not import trio."""

import trio

from trio_gossip._util.real_clock import monotonic


class RealClock(trio.abc.Clock):
    """A clock for :func:`trio.run`. Trio's default clock calls a function that freezegun
    replaces.
    """

    def start_clock(self) -> None:
        """Do nothing: the clock is always running."""

    def current_time(self) -> float:
        """Return the monotonic time."""
        return monotonic()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return the seconds until a deadline."""
        return deadline - monotonic()
