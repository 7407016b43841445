"""The public names are visible to editors and type checkers."""

import attrs

from trio_gossip import Config, StateChange
from trio_gossip._model.config.changes import ConfigChanges


def test_the_profiles_take_every_setting_with_its_type():
    fields = {field.name: field.type for field in attrs.fields(Config)}
    assert fields.pop("name") == "str"
    typed = {name: hint.__forward_arg__ for name, hint in ConfigChanges.__annotations__.items()}
    assert typed == fields, "repeat each field's annotation in trio_gossip/_model/config/changes.py"


def test_the_repr_of_a_state_change_truncates_a_long_value():
    assert (
        repr(StateChange("a", "load", b"0.5")) == "StateChange(owner='a', key='load', value=b'0.5')"
    )
    assert len(repr(StateChange("a", "load", b"x" * 60_000))) < 90
