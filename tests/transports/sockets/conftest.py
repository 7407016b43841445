"""Fixtures that provide two transports on loopback."""

import pytest

from tests.transports.sockets.helpers import LOOPBACK
from trio_gossip_transports import open_socket_transport


@pytest.fixture
async def here():
    async with await open_socket_transport(LOOPBACK, 0) as transport:
        yield transport


@pytest.fixture
async def there():
    async with await open_socket_transport(LOOPBACK, 0) as transport:
        yield transport
