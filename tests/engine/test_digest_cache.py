"""The hash caches of the membership digest."""

import pytest

from trio_gossip import Config
from trio_gossip.engine.membership._digest import _term, mark_of


@pytest.mark.long
def test_a_scan_of_the_largest_default_table_hashes_no_name_twice():
    names = [f"member-{number}" for number in range(Config.lan(name="a").members_max)]

    def scan():
        for name in names:
            mark_of(name)
            _term(name, 1)
        return mark_of.cache_info().misses, _term.cache_info().misses

    assert scan() == scan()
