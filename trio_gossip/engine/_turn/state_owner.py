"""What a turn may ask of a replica on memberlist's wire; see ``_anti_entropy/user_state.py``."""

from typing import Protocol


class StateOwner(Protocol):
    """The replica that has the state. It is called within a turn, so it must not take one."""

    @property
    def is_loaded(self) -> bool:
        """Return whether the state is complete enough to end the loading of a peer."""
        ...

    def request_snapshot(self) -> None:
        """Have ``Engine.supply_state`` called soon."""
        ...

    def why_no_room(self) -> str | None:
        """Return why a peer's state would be lost here, or None if it would be merged."""
        ...

    def take_state(self, state: bytes) -> None:
        """Queue a peer's state, which is not empty, for merging."""
        ...
