"""Fixtures for members that are started without an explicit port."""

from functools import partial

import pytest

from trio_gossip._bootstrap import ports
from trio_gossip._model.addresses import parse_address


@pytest.fixture
def set_default_ports(monkeypatch):
    """Provide a function that overrides the default port and its fallback ports."""

    def set_ports(port, *following):
        monkeypatch.setattr(ports, "parse_address", partial(parse_address, default_port=port))
        monkeypatch.setattr(ports, "NEXT_PORTS", following)

    return set_ports
