"""Tests of how the failure of a real time limit ends a test, without a real signal."""

import pytest
import trio

from trio_gossip.testing import AsyncioNetwork, GossipNetwork

each_library = pytest.mark.parametrize("network_class", [GossipNetwork, AsyncioNetwork])


class TimeLimit(BaseException):
    """An error that, like pytest's failure, is no ``Exception``."""


@each_library
def test_the_failure_ends_the_test_and_says_where_it_waited(network_class):
    network = network_class()

    async def main():
        async with network.clusters("a"):
            await network.run_for(2)
            assert network._deferred_failure.defer(TimeLimit())
            await network.run_for(60)

    place = r"virtual second 2, and was waiting at \S+:\d+ in main"
    with pytest.raises(TimeLimit, match=place):
        network.run(main)
    network._deferred_failure.raise_now()  # a slow teardown must not fail a second time


@each_library
def test_a_test_that_ends_without_yielding_still_fails(network_class):
    network = network_class()

    async def main():
        async with network.clusters("a"):
            assert network._deferred_failure.defer(TimeLimit())

    with pytest.raises(TimeLimit):
        network.run(main)


def test_a_test_that_ignores_its_cancellation_can_still_be_ended():
    network = GossipNetwork()

    async def main():
        async with network.clusters("a"):
            network._deferred_failure.defer(TimeLimit())
            with trio.CancelScope(shield=True):
                await trio.sleep(1)
            with pytest.raises(TimeLimit):
                network._deferred_failure.raise_now()

    with pytest.raises(TimeLimit):
        network.run(main)


def test_without_an_open_block_the_failure_is_left_to_its_caller():
    assert not GossipNetwork()._deferred_failure.defer(TimeLimit())
