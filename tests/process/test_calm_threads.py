"""The watch of a process whose threads have stopped computing."""

import sys
from types import SimpleNamespace

import pytest
import trio

from trio_gossip._process import gil
from trio_gossip._util import cpu_time


@pytest.mark.skipif(not gil.has_gil(), reason="needs a GIL")
async def test_the_switch_interval_is_restored_although_the_process_is_idle(
    nursery, autojump_clock, monkeypatch
):
    idle = SimpleNamespace(process_time=lambda: 0, thread_time=lambda: 0)
    monkeypatch.setattr(cpu_time, "unpatched_time", idle)
    before = sys.getswitchinterval()
    sys.setswitchinterval(0.005)
    try:
        watch = gil.GilWatch()
        watch.check(trio.current_time(), seconds=3, used=0.3)
        assert sys.getswitchinterval() == pytest.approx(gil.SHORT_INTERVAL, rel=0.01)
        nursery.start_soon(watch.run)
        await trio.sleep(2 * gil.CALM_SECONDS)
        assert sys.getswitchinterval() == pytest.approx(0.005, rel=0.01)
    finally:
        sys.setswitchinterval(before)
