"""The token of the live page. It is not in ``web``, because printing it needs no extra."""

from __future__ import annotations

from typing import Final

import attrs

from trio_gossip._control.user_key import UserKey
from trio_gossip._model.errors import ConfigError
from trio_gossip._util.text import BadInputError
from trio_gossip._util.variables import WHOLE_PLACEHOLDER, checked_variable, unquoted

VARIABLE: Final = "TRIO_GOSSIP_HTTP_TOKEN"


@attrs.define
class PageToken:
    """The secret that a page's clients must present.

    Attributes:
        text: The secret, which is never empty.
        user_key: The key from which it is derived, or None if the variable has given it.
    """

    text: str = attrs.field(repr=False)
    user_key: UserKey | None = None

    @classmethod
    def load(cls) -> PageToken:
        """Return the token in the variable, or else this user's own.

        Raises:
            ConfigError: The variable is clearly a mistake, or this user's key cannot be kept.
        """
        if given := given_token():
            return cls(given)
        try:
            key = UserKey.load()
        except BadInputError as error:
            raise ConfigError(f"{error}; set {VARIABLE}") from error
        return cls(key.page_token, key)

    @property
    def data(self) -> bytes:
        """Return the secret as the bytes that a client sends."""
        return self.text.encode(errors="surrogateescape")

    async def keep(self) -> None:
        """Stay the token that ``trio-gossip token`` prints, until cancelled."""
        if self.user_key is not None:
            await self.user_key.keep(self._switch_to)

    def _switch_to(self, key: UserKey) -> None:
        self.user_key = key
        self.text = key.page_token


def given_token() -> str:
    """Return the token in the variable, or ``""`` if there is none.

    Raises:
        ConfigError: The value is clearly a mistake. The message does not quote it.
    """
    try:
        return unquoted(checked_variable(VARIABLE, WHOLE_PLACEHOLDER, has_hashes=False))
    except ValueError as error:
        raise ConfigError(f"{VARIABLE}: {error}") from None
