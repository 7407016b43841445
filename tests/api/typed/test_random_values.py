"""A random value arrives as its type asks, also where defaults differ, or its sender is told."""

import pytest

from tests.api.typed.random_values import LIBRARIES, Generator, picture
from trio_gossip._api.typed.conversion import Codec


@pytest.mark.history(24, quick=6)
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_random_value_arrives_equal_or_is_refused(library, gossip_seed):
    cases = list(Generator(library, gossip_seed).cases(15))
    writer = Codec(cases[0].writer, "it")
    readers = [writer, Codec(cases[0].reader, "it")]
    for case in cases:
        try:
            payload = writer.dump(case.value)
        except TypeError:
            if case.may_be_refused:
                continue
            raise
        for reader in readers:
            assert picture(reader.load(payload)) == case.expected, case.value
