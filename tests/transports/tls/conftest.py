"""Fixtures that provide members with TLS."""

import pytest

from tests.transports.tls_helpers import Pair, TlsGroup, named


@pytest.fixture
async def pair():
    """Provide a pair in which ``a`` dials and ``b`` accepts."""
    async with Pair(named("a"), named("b")) as pair:
        yield pair


@pytest.fixture
async def tls_group():
    """Provide members that send their packets over TLS streams."""
    async with TlsGroup() as tls_group:
        yield tls_group
