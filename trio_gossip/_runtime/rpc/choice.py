"""The choice of a member for one attempt of ``ask_any``, from what the RPC client knows of each.

These functions keep nothing about a call. ``balancer.py`` does, and passes in the members that were
``unable`` to take it, of which a first attempt has none.
"""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import TYPE_CHECKING

import trio

from trio_gossip._runtime.jobs.ownership import PREFERRED_MAX
from trio_gossip._runtime.rpc.outliers import AVOID_SECONDS_MAX, OUTLIERS_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from trio_gossip._runtime.rpc.client import RpcClient
    from trio_gossip._runtime.rpc.preference import Preference


def choose(client: RpcClient, names: list[str], handler: str, serial: int) -> str:
    """Return the candidate for an attempt of the call ``serial``. It thereby has had its turn."""
    member = names[0] if len(names) == 1 else _best(client, names, handler)
    client.outliers.record_turn(member, serial)
    return member


def first_choice(
    client: RpcClient, names: list[str], handler: str, preference: Preference
) -> list[str]:
    """Return the candidates without trouble that the caller likes best, or else all candidates."""
    now = trio.current_time()
    client.outliers.preferring.put(handler, None, OUTLIERS_MAX)
    # The last group keeps a burst from spreading over all candidates, of which one is silent.
    for group in chain(preference.groups(names), [names]):
        untroubled = [name for name in group if not any(_trouble(client, handler, now, name))]
        if able := [name for name in untroubled if _review_trials(client, handler, now, name)]:
            return able
    return names


def _review_trials(client: RpcClient, handler: str, now: float, member: str) -> bool:
    """End a member's silence if a trial has items, and return whether it may be preferred."""
    since = client.outliers.silent_since(member, handler)
    if since is None:
        return True
    is_on_trial = False
    for started, has_items in client.sent_since(member, handler, since):
        if has_items:
            client.outliers.record_items(member, handler, started)
            return True
        if now - started < AVOID_SECONDS_MAX:  # a trial without a timeout may never end
            is_on_trial = True
    return not is_on_trial


def has_choice(
    client: RpcClient, alive: list[str], member: str | None, unable: Container[str] = ()
) -> bool:
    """Return whether any member, other than ``member``, may be ready for a call."""
    # A queue does not report a missing handler, so a member at which the call has only queued
    # counts even without one. Leaving it out would send calls to unready members in a rollout.
    for name in alive:  # each call runs this, and `any` takes several times as long
        if name != member and name not in unable and not client.is_unready(name):
            return True
    return False


def preferred(
    client: RpcClient, names: list[str], handler: str, unable: Container[str] = ()
) -> list[str]:
    """Return the members that are ready and not avoided, or else the next best group.

    If all ready members are unable to take the call, for example because they lack the handler, the
    members that are not ready stay in.
    """
    ready = [name for name in names if not client.is_unready(name)]
    for name in ready:  # each call with `wait` runs this, and `any` takes several times as long
        if name not in unable:
            names = ready
            break
    now = trio.current_time()
    not_avoided = [name for name in names if not _is_avoided(client, handler, now, name)]
    return not_avoided or names


def _best(client: RpcClient, names: list[str], handler: str) -> str:
    trouble_of = partial(_trouble, client, handler, trio.current_time())
    # In a large group, a good and idle member among the first names wins, so that a caller need
    # not connect to all. Each caller has other names first. In a small group, these names
    # are all names, so the last line chooses as well without ranking them twice.
    if len(names) > PREFERRED_MAX:
        best = _first_in_rank(client, names[:PREFERRED_MAX], trouble_of)
        calls, _ = client.load(best)
        if not (calls or any(trouble_of(best))):
            return best
    return _first_in_rank(client, names, trouble_of)


def _first_in_rank(
    client: RpcClient, names: list[str], trouble_of: Callable[[str], tuple[bool, bool]]
) -> str:
    """Return the member that ranks first.

    Ready members come first, then those that are not avoided, then those with the fewest open
    calls, then the one that was called longest ago. Without the random last part, all callers
    would start at one member. A load is a plain tuple because each call ranks many members.
    """
    loads: dict[str, tuple[int, int, float]] = {}
    for name in names:
        calls, latest = client.load(name)
        if not latest:
            # Only a connection knows its latest call. A member whose connections fail would seem
            # never to have been called, and come first each time.
            latest = client.outliers.last_turn(name)
        loads[name] = calls, latest, client.rng.random()

    # A fast path: most members have no trouble, and looking for it takes longer than the above.
    least_loaded = min(loads, key=loads.__getitem__)
    if not any(trouble_of(least_loaded)):
        return least_loaded
    return min(loads, key=lambda name: (trouble_of(name), loads[name]))


def _trouble(client: RpcClient, handler: str, now: float, member: str) -> tuple[bool, bool]:
    return client.is_unready(member), _is_avoided(client, handler, now, member)


def _is_avoided(client: RpcClient, handler: str, now: float, member: str) -> bool:
    """Return whether a member's dial hangs, or its calls keep failing."""
    # A call that the program cancels records no error, so under `asyncio.timeout` only the dial
    # shows that a port is blocked.
    return client.is_dial_hanging(member) or client.outliers.is_avoided(member, handler, now)
