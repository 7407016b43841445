"""Discovery, jobs, stores, clocks and keys together, on the devices of the manual's shop."""

import pytest

from tests.project.shop.history import GALE, SEASON, History
from tests.project.shop.ledger import BrokenPromiseError, Excuse
from trio_gossip.testing import GossipNetwork
from trio_gossip_transports._keyring.store import KeyringStore


@pytest.mark.history(4, quick=0, first=100)
def test_the_shop_keeps_its_promises_when_all_goes_wrong_at_once(gossip_network, tmp_path):
    gossip_network.run(History(gossip_network, tmp_path, GALE).play)


@pytest.mark.slow
@pytest.mark.history(2, quick=0, first=6)
def test_the_shop_keeps_its_promises_in_one_storm_after_another(gossip_network, tmp_path):
    gossip_network.run(History(gossip_network, tmp_path, SEASON).play)


@pytest.mark.slow
def test_the_seed_in_which_a_device_takes_the_address_of_a_runner(tmp_path):
    history = History(GossipNetwork(4), tmp_path, SEASON)
    history.network.run(history.play)
    assert history.ledger.counts[Excuse.TOOK_ADDRESS]


@pytest.mark.slow
def test_the_history_notices_a_removal_that_keeps_the_key(gossip_network, tmp_path, monkeypatch):
    remove = KeyringStore.remove
    monkeypatch.setattr(KeyringStore, "remove", lambda *key, leaked: remove(*key, leaked=False))
    monkeypatch.setattr(History, "find_old_key", lambda _: None)  # the stolen device must show it
    with pytest.raises(BrokenPromiseError, match="a removed key has read the prices"):
        gossip_network.run(History(gossip_network, tmp_path, GALE).play)
