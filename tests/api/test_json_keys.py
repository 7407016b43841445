"""JSON turns the keys of a dict into text, and a value whose keys would collide is refused."""

import inspect
import json
from enum import IntEnum

import pytest

from trio_gossip._util.json_values import dump_json

COLLIDING = {7: 1, "7": 2}


class Size(IntEnum):
    LARGE = 3


@pytest.mark.parametrize("key", [7, -7, 10**60, 0.5, 1e100, -1e-7, True, False, None, Size.LARGE])
def test_a_key_collides_with_its_own_text_at_any_depth(key):
    (text,) = json.loads(dump_json({key: 1}))
    for value in ({key: 1, text: 2}, [{"a": {text: 1, "b": {}, key: 2}}, {}]):
        with pytest.raises(ValueError, match="two keys"):
            dump_json(value)


@pytest.mark.parametrize(
    "value",
    [{7: 1, 8: 2}, {7: {"7": 1}}, [{7: 1}, {"7": 2}], {1: '"7": 1, "7": 2'}, {7.0: 1, "7": 2}],
)
def test_keys_that_stay_apart_are_written(value):
    assert dump_json(value) == json.dumps(value).encode()


METHODS = {
    "state": lambda a: a.state.set_json("key", COLLIDING),
    "shared": lambda a: a.shared.set_json("key", COLLIDING),
    "expiring": lambda a: a.expiring("map", ttl=60).set_json("key", COLLIDING),
    "publish": lambda a: a.publish_json("topic", COLLIDING),
    "presence": lambda a: a.presence.enter_json("room", "who", COLLIDING),
    "ask": lambda a: a.ask_json("a", "name", COLLIDING),
    "ask_any": lambda a: a.ask_any_json({}, "name", COLLIDING),
    "ask_owner": lambda a: a.ask_owner_json("key", "name", COLLIDING),
    "ask_all": lambda a: a.ask_all_json({}, "name", COLLIDING).__aenter__(),
}


@pytest.mark.parametrize("method", METHODS)
async def test_each_method_that_takes_json_refuses_keys_that_collide(gossip_network, method):
    async def call(a):
        result = METHODS[method](a)
        if inspect.isawaitable(result):
            await result

    async with gossip_network.cluster("a") as a:
        with pytest.raises(ValueError, match="two keys"):
            await call(a)
