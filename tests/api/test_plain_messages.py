"""Common mistakes get a message that leads to the cure."""

from dataclasses import dataclass
from pathlib import Path

import pydantic
import pytest

from trio_gossip import Keyring, LocalProtocolError, SharedValue

# With pydantic 2.11 the validator finds the wrong fields, and it names the items of a list too.
INDICES = "0, 1: " if pydantic.VERSION.startswith("2.11.") else ""


@dataclass
class Limit:
    amps: int


@pytest.mark.parametrize(
    ("kind", "value", "problem"),
    [
        (int, "private", "expected int, not str"),
        (Limit, Limit("private"), "amps: expected int, not str"),
        (list[int], ["private, input_type=private]", "private"], f"{INDICES}expected int, not str"),
    ],
)
async def test_a_wrong_type_is_named_without_its_value(world, kind, value, problem):
    a = await world.start("a")
    with pytest.raises(TypeError) as caught:
        a.shared.set(SharedValue("limit", kind), value)
    assert str(caught.value).endswith(f"does not fit its type: {problem}")


@pytest.mark.parametrize("path", ["cluster.keys", Path("cluster.keys")])
def test_a_path_for_a_keyring_leads_to_load(path):
    with pytest.raises(TypeError, match=r"Keyring\.load\(path"):
        Keyring(path)


async def test_an_unknown_state_lists_those_that_exist(world):
    a = await world.start("a")
    with pytest.raises(LocalProtocolError, match=r"'dead' is not .*'failed'.*'reaped'"):
        await a.wait_member("b", state="dead")
