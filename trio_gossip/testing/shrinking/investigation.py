"""The shrinking of one failure: which replays it takes, and what they allow to conclude.

A fault is left out only if a replay without it has failed with the same errors. A replay that
hangs, crashes or fails in another way shows nothing, and is never taken for one that passes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from trio_gossip.testing.shrinking.failure import Failure, Passed, Unknown
from trio_gossip.testing.shrinking.search import fewest

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip.testing.shrinking.failure import Outcome
    from trio_gossip.testing.shrinking.search import Numbers

REPLAYS_MAX: Final = 50
"""Maximum number of replays for one failure. The search then ends with the smallest failure so far.
A failure that needs one of 300 faults takes under 20, but one that needs half takes hundreds.
"""

_UNREPEATABLE: Final = (
    "The test depends on something that the seed does not control, such as an earlier test, a"
    " file, a thread, or the order of a set of strings."
)


class Investigation:
    """The search for the random faults that one failure needs.

    Args:
        first: The failure, which has at least one fault.
        replay: Runs the test with only some faults, or with None, as it ran at first.
        show: Prints a line of progress.

    Attributes:
        smallest: The failure with the fewest faults so far.
    """

    def __init__(
        self,
        first: Failure,
        replay: Callable[[Numbers | None], Outcome],
        show: Callable[[str], None],
    ) -> None:
        self._first = first
        self._replay = replay
        self._show = show
        self._replays = 0
        self._has_hit_limit = False
        self.smallest = first
        self._remaining: Numbers = tuple(first.faults)
        self._outcomes: dict[Numbers, Outcome] = {}

    def run(self) -> str:
        """Shrink the failure, and return the conclusion."""
        again = self._try(None)
        if isinstance(again, Unknown):
            text = f"could not find out whether the failure replays: the replay {again.reason}"
            return f"{text}\n{again.output}".rstrip()
        if not self._is_same(again):
            text = (
                f"the failure does not replay: in a new process, the test {self._describe(again)}."
            )
            return f"{text}\n{_UNREPEATABLE}"

        fewest(self._remaining, self._still_fails)
        doubts = self._describe_doubts()
        if self.smallest is not self._first:
            # Among many replays, a test that fails by chance soon does so with any faults.
            again = self._try(self._remaining)
            if isinstance(again, Unknown):
                doubts.append(f"could not confirm this: the last replay {again.reason}")
            elif not self._is_same(again):
                text = f"the failure does not always replay: the test also {self._describe(again)}."
                doubts += [text, _UNREPEATABLE]
        return "\n".join([self._describe_smallest(), *doubts, self.smallest.report])

    def conclude_early(self) -> str:
        """Return what is known after :meth:`run` was interrupted."""
        text = f"shrinking was interrupted; so far, {self._describe_smallest()}"
        return "\n".join([text, *self._describe_doubts(), self.smallest.report])

    def _still_fails(self, faults: Numbers) -> bool:
        if self._replays >= REPLAYS_MAX - 1:  # the last replay has to confirm the result
            self._has_hit_limit = True
            return False
        outcome = self._try(faults)
        self._outcomes[faults] = outcome
        return self._is_same(outcome)

    def _try(self, faults: Numbers | None) -> Outcome:
        outcome = self._replay(faults)
        self._replays += 1
        if faults is not None and isinstance(outcome, Failure) and self._is_same(outcome):
            self.smallest = outcome
            self._remaining = faults
        which = "the same faults" if faults is None else _count(len(faults))
        left = f"{len(self._remaining)} of {_count(len(self._first.faults))} left"
        self._show(f"  replay {self._replays}, with {which}: {self._describe(outcome)}; {left}")
        return outcome

    def _is_same(self, outcome: Outcome) -> bool:
        return isinstance(outcome, Failure) and outcome.errors == self._first.errors

    def _describe(self, outcome: Outcome) -> str:
        if isinstance(outcome, Passed):
            return "passes"
        if isinstance(outcome, Unknown):
            return f"could not find out, because it {outcome.reason}"
        if self._is_same(outcome):
            return "fails"
        return f"fails in another way, with {' and '.join(outcome.errors)}"

    def _describe_smallest(self) -> str:
        left = len(self.smallest.faults)
        if left == 0:
            return "the test also fails without any random fault"
        if len(self._first.faults) == 1:
            return "the test fails with its only random fault"
        return f"the test fails with {left} of its {len(self._first.faults)} random faults"

    def _describe_doubts(self) -> list[str]:
        doubts: list[str] = []
        without_faults = self._outcomes.get(())
        if isinstance(without_faults, Failure) and not self._is_same(without_faults):
            doubts.append(f"without any random fault, it {self._describe(without_faults)}")
        if isinstance(without_faults, Unknown):
            doubts.append("could not find out whether it also fails without any random fault")
        unknown = [outcome for outcome in self._outcomes.values() if isinstance(outcome, Unknown)]
        if unknown and self._remaining:
            doubts.append(
                f"fewer faults may be enough: {len(unknown)} of the replays had no result;"
                f" the last of those {unknown[-1].reason}"
            )
        if self._has_hit_limit:
            doubts.append(
                f"fewer faults may be enough: shrinking takes at most {REPLAYS_MAX} replays;"
                " to go on, add --gossip-shrink to the command below"
            )
        return doubts


def _count(faults: int) -> str:
    return "1 fault" if faults == 1 else f"{faults} faults"
