"""Long absences and splits lose no live key, and cause no warning without a reason."""

import pytest

from tests.runtime.store.absences import play


@pytest.mark.long
@pytest.mark.history(24)
def test_absences_keep_the_promises(gossip_seed):
    history = play(gossip_seed)
    assert not history.broken, "\n".join(history.story)
