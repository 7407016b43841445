"""Tests that common mistakes in using the kit raise a one-line error that explains the fix."""

from __future__ import annotations

import pytest

from trio_gossip.testing import GossipNetwork

SHARE = "must be from 0 to 1, not"
SECONDS = r"latency must be seconds, or a \(low, high\) tuple of seconds, not"


@pytest.mark.parametrize(
    ("act", "message"),
    [
        (lambda network: network.lossy("x"), f"loss {SHARE} 'x'"),
        (lambda network: network.lossy(None), f"loss {SHARE} None"),
        (lambda network: network.duplicating([0.5]), f"duplicate {SHARE} "),
        (lambda network: network.reordering("s"), f"reorder {SHARE} 's'"),
        (lambda network: network.reordering(0.5, hold="s"), "hold must be seconds, 0 or more"),
        (lambda network: network.slow("ab"), f"{SECONDS} 'ab'"),
        (lambda network: network.slow((1,)), rf"{SECONDS} \(1,\)"),
        (lambda network: network.slow((1, 2, 3)), rf"{SECONDS} \(1, 2, 3\)"),
        (lambda network: network.slow(("a", "b")), SECONDS),
        (lambda network: network.slow([0.1, 0.2]), SECONDS),
        (lambda network: network.set_faults(loss="x"), f"loss {SHARE} 'x'"),
        (lambda network: network.set_link("a", "b", latency=None), f"{SECONDS} None"),
        (lambda _: GossipNetwork(seed="x"), "seed must be an integer, not 'x'"),
        (lambda _: GossipNetwork(seed=1.5), "seed must be an integer, not 1.5"),
        (lambda _: GossipNetwork(latency="x"), f"{SECONDS} 'x'"),
    ],
)
def test_a_value_of_the_wrong_type_gives_a_one_line_type_error(act, message) -> None:
    network = GossipNetwork()
    with pytest.raises(TypeError, match=message) as caught:
        act(network)
    assert "\n" not in str(caught.value)
    assert network.injected == {}


@pytest.mark.parametrize(
    "act",
    [
        lambda network: network.cut("a", "a"),
        lambda network: network.set_link("a", "a", loss=1.0),
        lambda network: network.lossy(0.5, source="a", target="a"),
    ],
)
def test_a_link_from_a_host_to_itself_is_rejected(act) -> None:
    network = GossipNetwork()
    with pytest.raises(ValueError, match="source and target must differ, but both are 'a'"):
        act(network)
    assert network.injected == {}


@pytest.mark.parametrize("names", [["a", "b"], ("a", "b"), {"a": 1}, iter("ab")])
async def test_a_collection_of_names_gives_a_one_line_type_error(gossip_network, names):
    with pytest.raises(TypeError, match="pass separate names") as caught:
        async with gossip_network.clusters(names):
            raise AssertionError("the block must not be entered")
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"nosuch": 1}, "unknown member setting 'nosuch'; see trio_gossip.Config"),
        ({"tcp_timeout": 1}, "did you mean 'stream_timeout'"),
        (
            {"probe_intervall": 1},
            "unknown member setting 'probe_intervall'; did you mean 'probe_interval'",
        ),
    ],
)
async def test_an_unknown_setting_is_named_in_the_error(gossip_network, changes, message):
    with pytest.raises(TypeError, match=message) as caught:
        async with gossip_network.clusters("a", **changes):
            raise AssertionError("the block must not be entered")
    assert "\n" not in str(caught.value)
    with pytest.raises(TypeError, match=message):
        async with gossip_network.cluster("a", **changes):
            raise AssertionError("the block must not be entered")
    with pytest.raises(ValueError, match="without spaces or colons, not 'a b'"):
        async with gossip_network.cluster("a b", **changes):
            raise AssertionError("the block must not be entered")
    assert gossip_network.running == ()
