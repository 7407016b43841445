"""``wait_member`` on scripted events, and on a table that has changed while events were dropped."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from trio_gossip import (
    Cluster,
    ClusterStoppedError,
    ContactLost,
    ContactRegained,
    Lagged,
    MemberFailed,
    MemberReaped,
    MemberState,
    MessageReceived,
    NameConflict,
)

ALIVE = SimpleNamespace(name="b", state=MemberState.ALIVE)
FAILED = SimpleNamespace(name="b", state=MemberState.FAILED)
OTHER_FAILED = SimpleNamespace(name="c", state=MemberState.FAILED)


def event_of(kind, **fields):
    """Return an event that has only the given fields."""
    event = object.__new__(kind)
    for name, value in fields.items():
        object.__setattr__(event, name, value)
    return event


async def wait(state, looks, events):
    """Wait for "b" until the events end. ``looks`` has the result of each look at the table."""

    async def read():
        for event in events:
            yield event

    looks = iter(looks)
    reader = read()
    cluster = SimpleNamespace(
        _subscribe=lambda _: nullcontext(reader), member=lambda _: next(looks)
    )
    try:
        return await Cluster.wait_member(cluster, "b", state=state)
    except ClusterStoppedError:
        return None
    finally:
        await reader.aclose()


@pytest.mark.parametrize(
    ("state", "looks", "expected"),
    [
        pytest.param("failed", [ALIVE, FAILED], FAILED, id="it has failed"),
        pytest.param("failed", [ALIVE, ALIVE], None, id="it is still alive"),
        pytest.param("failed", [ALIVE, None], None, id="its failure has been reaped"),
        pytest.param("reaped", [FAILED, None], FAILED, id="it has been reaped"),
        pytest.param("reaped", [ALIVE, FAILED], None, id="it is still in the table"),
        pytest.param("reaped", [None, None, FAILED, None], FAILED, id="it has come and gone"),
    ],
)
async def test_after_dropped_events_the_table_decides(state, looks, expected):
    events = [event_of(Lagged) for _ in looks[1:]]
    assert await wait(state, looks, events) is expected


async def test_only_an_event_that_puts_the_member_into_the_state_ends_the_wait():
    without_a_member = (MessageReceived, NameConflict, ContactLost, ContactRegained)
    others = [event_of(kind) for kind in without_a_member]
    others += [event_of(kind, member=OTHER_FAILED) for kind in (MemberFailed, MemberReaped)]
    failed = event_of(MemberFailed, member=FAILED)
    reaped = event_of(MemberReaped, member=FAILED)

    assert await wait("failed", [ALIVE], [*others, reaped]) is None
    assert await wait("failed", [ALIVE], [*others, failed]) is FAILED
    assert await wait("reaped", [ALIVE], [*others, failed]) is None
    assert await wait("reaped", [ALIVE], [*others, reaped]) is FAILED
