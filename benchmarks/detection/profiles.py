"""The configurations to compare, by their name in ``--profile``."""

from __future__ import annotations

from typing import Any

import attrs

from trio_gossip import Config

PRESETS = ("lan", "fast", "safe", "wan", "local")

MEMBERLIST = "memberlist"
"""Profile that runs this engine with memberlist's detection rules and gossip."""

MEMBERLIST_CHANGES: dict[str, Any] = {"detector": "memberlist", "eager_copies": 0}

ROUNDS = "rounds"
"""The LAN profile with ``eager_copies=0``, which gossips only in rounds, like memberlist."""


class NoProfileError(Exception):
    """This version lacks the requested profile. The message names the profile in one line."""


def config_of(profile: str, *, name: str, **changes: Any) -> Config:
    """Return the configuration of one member.

    Raises:
        NoProfileError: This version has no such profile.
    """
    if profile == MEMBERLIST:
        fields = {field.name for field in attrs.fields(Config)}
        known = {key: value for key, value in MEMBERLIST_CHANGES.items() if key in fields}
        return Config.lan(name=name, **(known | changes))
    if profile == ROUNDS:
        return Config.lan(name=name, eager_copies=0, **changes)
    preset = getattr(Config, profile, None) if profile in PRESETS else None
    if preset is None:
        raise NoProfileError(f"there is no profile {profile!r} in this version")
    return preset(name=name, **changes)


def changes_of(profile: str) -> dict[str, Any]:
    """Return a profile's differences from the LAN profile, as :class:`Simulation` expects them.

    Raises:
        NoProfileError: This version has no such profile.
    """
    wanted = config_of(profile, name="x")
    base = Config.lan(name="x")
    return {
        field.name: getattr(wanted, field.name)
        for field in attrs.fields(Config)
        if getattr(wanted, field.name) != getattr(base, field.name)
    }


def split_profiles(text: str) -> list[str]:
    """Split and validate a list of profiles such as ``lan,fast``.

    Raises:
        NoProfileError: This version lacks one of the profiles.
    """
    names = [name.strip() for name in text.split(",") if name.strip()]
    for name in names:
        config_of(name, name="x")
    return names
