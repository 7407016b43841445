"""Real members on the relay of ``bench_replicas.py``, where the kernel's TCP meets a far link."""

import sys

import pytest

from tests.benchmarks.test_smoke import BENCHMARKS, TIMEOUT_SECONDS

pytestmark = [
    pytest.mark.long,
    pytest.mark.sockets,
    pytest.mark.skipif(sys.platform != "linux", reason="network namespaces need Linux"),
]


@pytest.fixture
def link(monkeypatch):
    """Open a link of 150 ms and 100 Mbit/s, and unload the benchmark's modules afterwards."""
    monkeypatch.syspath_prepend(BENCHMARKS)
    from common.namespaces import NoNamespacesError
    from far.link import check_link, open_link

    try:
        check_link()
    except NoNamespacesError as error:
        pytest.skip(f"no network namespaces with TUN devices: {error}")
    else:
        with open_link(round_trip=0.15, megabits=100) as opened:
            yield opened
    finally:
        for name in [name for name in sys.modules if name.partition(".")[0] in {"common", "far"}]:
            del sys.modules[name]


def test_a_far_newcomer_fetches_the_state_once_and_reuses_its_stream(link):
    size = 4_000_000
    server, client = link.start("trio-gossip")
    link.children.request(server, "fill", size=size)

    (joined,) = link.children.request_all([client], "join", size=size, timeout=TIMEOUT_SECONDS)

    traffic = link.traffic()
    assert joined["result"] == size
    assert size < traffic.received_bytes < 1.5 * size
    # The state has over 25 chunks. The join and failure detection need a few connections too.
    assert traffic.connections <= 15


def test_calls_flushes_and_topics_do_not_wait_for_tcp_after_an_outage(link):
    # The old connections never recover, and no timeout ends them or fails a member during the
    # test. So a service can only work again if its connection is renewed.
    server, client = link.start(
        "trio-gossip", floor_silent=600, floor_stalled=600, stream_timeout=600
    )
    children = link.children
    children.request(client, "join", size=0)
    children.request(client, "connect")
    children.request_all([server, client], "record_events")

    link.cut()
    children.request(server, "start_publishing")
    assert not children.request(client, "try_call")["result"]
    assert not children.request(client, "try_flush")["result"]
    children.request_all([server, client], "wait_for_silence")
    link.stall_connections()
    link.restore()

    recovered = children.request(client, "recover")
    assert set(recovered["result"]) == {"call", "flush", "topic"}
    # The recovery has read message 0, which was published during the outage.
    assert children.request(client, "read_numbers", count=20)["result"] == list(range(1, 21))
