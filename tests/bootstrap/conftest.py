"""Fixtures for members that were not told a port."""

from functools import partial

import pytest

from trio_gossip._bootstrap import ports
from trio_gossip._model.addresses import parse_address


@pytest.fixture
def usual(monkeypatch):
    """Make the port of somebody the usual one, and others the next ones."""

    def make_usual(port, *following):
        monkeypatch.setattr(ports, "parse_address", partial(parse_address, default_port=port))
        monkeypatch.setattr(ports, "NEXT_PORTS", following)

    return make_usual
