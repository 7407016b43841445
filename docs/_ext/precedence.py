"""Prints the engine's table of verdicts for the page about claims."""

from __future__ import annotations

from collections.abc import Iterator

from trio_gossip.engine.membership._transitions import VERDICTS, Verdict


def table() -> Iterator[list[str]]:
    """Rows of text, the head first: the state that is held, then a cell for each kind of claim.

    A cell gives the outcome for a lower, an equal and a higher incarnation, or one word when all
    three are the same.
    """
    yield ["held", *VERDICTS[None]]
    for held, verdicts in VERDICTS.items():
        row = ["unknown" if held is None else held.value]
        for at, above in verdicts.values():
            below = at if held is None else Verdict.OLD
            outcomes = [verdict.value for verdict in (below, at, above)]
            same = len(set(outcomes)) == 1
            row.append(outcomes[0] if same else " / ".join(outcomes))
        yield row
