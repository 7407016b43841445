"""The fixtures of the tests of replicas, most of them for those that play a replica's peers."""

import pytest

from tests import slow_lines
from tests.runtime.replicas.scripted import Holder, Store


@pytest.fixture
def long_segments(monkeypatch):
    """Have slow lines deliver four pieces a second, which makes a long transfer cheap."""
    monkeypatch.setattr(slow_lines, "SEGMENT_SECONDS", 0.25)


@pytest.fixture
def store():
    return Store()


@pytest.fixture
def settings():
    """Return the member's further settings. A test changes them by a parameter of this name."""
    return {}


@pytest.fixture
def location(request):
    """Give the member a store only if the test takes the fixture ``store``."""
    return request.getfixturevalue("store").location if "store" in request.fixturenames else None


@pytest.fixture
async def me(nursery, location, settings):
    return await Holder.start(nursery, store=location, **settings)
