"""Which expiring rows count as lost when a member has reached nobody."""

import pytest

from trio_gossip.services._expiring.rows import encode_row
from trio_gossip.services._finding.stranding import has_pending_row

VALUE = encode_row("map\0key", "writer", b"1", (1, 100, 500))
DELETION = encode_row("map\0key", "writer", b"", (1, 0, 500))


@pytest.mark.parametrize(("row", "ends_ms"), [(VALUE, 100), (DELETION, 500)])
def test_a_value_matters_until_it_expires_and_a_deletion_while_it_is_kept(row, ends_ms):
    assert has_pending_row([row], ends_ms - 1)
    assert not has_pending_row([row], ends_ms)
