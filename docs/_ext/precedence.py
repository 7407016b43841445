"""The engine's precedence rules for claims, formatted as a table for ``internals/gossip.md``."""

from __future__ import annotations

from collections.abc import Iterator

from trio_gossip.engine.membership._transitions import VERDICTS, Verdict

TERMS = {"goodbye": "leave", Verdict.OLD.value: "stale"}
"""The manual's terms for the engine's labels, where the two differ."""


def table() -> Iterator[list[str]]:
    """Yield the header, then a row for each current state with a cell for each kind of claim.

    A cell gives the outcomes for a lower, an equal and a higher incarnation, or a single outcome if
    all three are the same.
    """
    yield ["held", *(TERMS.get(kind, kind) for kind in VERDICTS[None])]
    for held, verdicts in VERDICTS.items():
        row = ["unknown" if held is None else held.value]
        for at, above in verdicts.values():
            below = at if held is None else Verdict.OLD
            outcomes = [TERMS.get(each.value, each.value) for each in (below, at, above)]
            same = len(set(outcomes)) == 1
            row.append(outcomes[0] if same else " / ".join(outcomes))
        yield row
