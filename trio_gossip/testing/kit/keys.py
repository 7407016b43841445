"""The keys of simulated processes. Encryption is real, but a key file is never written."""

from __future__ import annotations

import copy
import os
from typing import TYPE_CHECKING, Any, Final

from trio_gossip._bootstrap.arguments import as_config_error, encode_label
from trio_gossip._bootstrap.security import Security, security_settings
from trio_gossip._util.logs import get_logger

if TYPE_CHECKING:
    from collections.abc import Mapping

    from trio_gossip._model.config.settings import Config

logger = get_logger("trio_gossip.testing")

NO_KEYS: Final[Mapping[str, Any]] = {
    "keyring": None,
    "label": "",
    "accept_plain": False,
    "send_plain": False,
}
"""The arguments of ``open_member`` that concern keys, with their defaults."""


def own_keys(name: str, arguments: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a member's key arguments, with a keyring that is its own and saves nothing.

    A key file that does not exist is taken to exist only in production. The member then gets no
    keys, rather than invented ones, so that it can join the test's members that have none.
    """
    keys = {option: arguments.get(option, default) for option, default in NO_KEYS.items()}
    given: Any = keys["keyring"]
    if given is None:
        return keys
    # These load cryptography.
    from trio_gossip_transports._keyring.key import looks_like_key
    from trio_gossip_transports._keyring.keyring import Keyring

    if isinstance(given, Keyring):
        keys["keyring"] = copy.copy(given)  # with its removed and former keys, for a handover
        keys["keyring"].path = None
    elif isinstance(keys["keyring"], str | os.PathLike):
        try:
            keys["keyring"] = Keyring.load(given)
        except FileNotFoundError:
            # A key in place of a path is a mistake. Without padding, a path can be base64 too.
            if "=" in str(given) and looks_like_key(str(given)):
                raise
            logger.warning("%s runs without keys and label: %r does not exist", name, str(given))
            return NO_KEYS
    return keys


def hides_packets(keys: Mapping[str, Any]) -> bool:
    """Return whether these key arguments make packets unreadable for the trace."""
    return keys["keyring"] is not None or bool(keys["label"])


def create_security(config: Config, keys: Mapping[str, Any]) -> Security:
    """Set up encryption with a copy of the keys, or raise ConfigError as ``open_member`` does."""
    keys = own_keys(config.name, keys)
    with as_config_error():
        settings = security_settings(
            keyring=keys["keyring"],
            label=encode_label(keys["label"]),
            accept_plain=keys["accept_plain"],
            send_plain=keys["send_plain"],
            tls_cert=None,
            tls_key=None,
            tls_ca=None,
            tls_packets=False,
            is_native=config.wire == "native",
        )
    return Security(settings, config.name)
