"""Tests of ``note_logs``, which adds a program's log lines to the story."""

import asyncio
import logging

import pytest
import trio

from tests.testing.kit.on_asyncio import on_asyncio
from trio_gossip import open_member
from trio_gossip.testing import GossipNetwork

shop = logging.getLogger("shop")


def notes(network):
    """Return the time, the process and the text of each note."""
    records = network.trace.with_story()
    return [(round(time), node, text) for time, kind, node, _, text in records if kind == "note"]


def texts(network):
    return [text for _, _, text in notes(network)]


async def test_a_line_has_its_process_and_its_virtual_time(gossip_network):
    async def main(_name):
        async with open_member():
            await trio.sleep(2)
            logging.getLogger("shop.orders").info("order %d is paid", 7)
            shop.debug("below the level")
            logging.getLogger("bank").warning("of another logger")
            try:
                await trio.sleep_forever()
            finally:
                shop.error("a killed process would not get here")

    gossip_network.note_logs("shop")
    async with gossip_network.programs(main, "a"):
        await gossip_network.run_for(3)
        await gossip_network.crash("a")
    assert notes(gossip_network) == [(2, "a", "logs INFO: order 7 is paid")]


@on_asyncio
async def test_a_line_from_a_thread_has_its_process_too(network):
    async def main(_name):
        async with open_member():
            await asyncio.sleep(2)
            await asyncio.to_thread(shop.warning, "from a thread")
            await asyncio.Event().wait()

    network.note_logs("shop")
    async with network.programs(main, "a"):
        await network.run_for(3)
    assert notes(network) == [(2, "a", "logs WARNING: from a thread")]


def test_no_line_appears_twice(gossip_network):
    for name in "", "shop", "shop":
        gossip_network.note_logs(name)
    shop.info("once")
    logging.getLogger("trio_gossip.store").warning("the story has its own line for this")
    assert texts(gossip_network) == ["logs INFO: once"]


def test_a_level_below_info_is_kept(gossip_network, caplog):
    with caplog.at_level(logging.DEBUG, "shop"):
        gossip_network.note_logs("shop")
        shop.debug("a detail")
    assert texts(gossip_network) == ["logs DEBUG: a detail"]


def test_a_wrong_format_does_not_raise_in_the_program(gossip_network, monkeypatch, capsys):
    logger = logging.getLogger("shop.formats")
    monkeypatch.setattr(logger, "propagate", False)  # pytest's own handler would raise
    gossip_network.note_logs(logger.name)
    logger.info("%d orders", "seven")  # noqa: PLE1307, RUF100 - the mistake under test
    assert "Logging error" in capsys.readouterr().err
    assert texts(gossip_network) == []


async def log(text):
    shop.info(text)


@pytest.mark.parametrize("level", [logging.NOTSET, logging.ERROR])
def test_a_logger_is_changed_only_during_a_run(level, caplog):
    caplog.set_level(level, "shop")
    network = GossipNetwork()
    network.note_logs("shop")
    for text in "first", "second":
        assert (shop.level, shop.handlers) == (level, [])
        network.run(log, text)
    assert (shop.level, shop.handlers) == (level, [])
    assert texts(network) == ["logs INFO: first", "logs INFO: second"]


def test_a_run_within_a_test_leaves_the_logger_to_the_test():
    network = GossipNetwork()
    with network.repeatable():
        network.note_logs("shop")
        network.run(log, "during the run")
        shop.info("after it")
    assert texts(network) == ["logs INFO: during the run", "logs INFO: after it"]
    assert (shop.level, shop.handlers) == (logging.NOTSET, [])


async def test_a_network_that_could_not_restore_the_logger_refuses():
    with pytest.raises(RuntimeError, match="needs the fixture gossip_network"):
        GossipNetwork().note_logs("shop")


@pytest.mark.long
def test_log_lines_do_not_change_the_random_faults():
    async def main(_name):
        async with open_member(join=["a"]):
            while True:
                await trio.sleep(0.3)
                shop.warning("takes an order")

    async def play(network):
        async with network.programs(main, "a", "b"), network.random_faults(up_to={"pause": 1}):
            await network.run_for(20)

    plain = GossipNetwork()
    logged = GossipNetwork()
    logged.note_logs("shop")
    for network in plain, logged:
        network.run(play, network)
    assert "logs WARNING: takes an order" in texts(logged)
    assert logged.digest() == plain.digest()
