"""The interface through which cluster-wide key rotation changes one member's keyring."""

from __future__ import annotations

from typing import Final, Protocol

from trio_gossip._util.exports import exported_from

KEY_ID_BYTES: Final = 4
"""Length of a key id in bytes. The id is not secret, and identifies a key in plain text."""


@exported_from("trio_gossip")
class KeyStore(Protocol):
    """The encryption keys of one member, which an encrypting transport exposes as ``keyring``.

    The methods are called from the run loop, so they must not wait for the network. Error messages
    must never contain a secret. ValueError means that the change is not allowed and the keys are
    unchanged.
    """

    def ids(self) -> tuple[bytes, ...]:
        """Return the ids of all keys, with the primary key first. There is always at least one."""
        ...

    def identify(self, secret: bytes) -> bytes:
        """Return the id of a key.

        Raises:
            ValueError: ``secret`` is not a valid key.
        """
        ...

    def fault(self) -> str:
        """Return one line that says why remote key changes are refused, or "" if they are
        allowed.
        """
        ...

    def check_install(self, key_id: bytes) -> None:
        """Check that a key with this id could be installed, and that a restart would keep it.

        Raises:
            ValueError: It could not. The message says why.
        """
        ...

    def install(self, secret: bytes) -> None:
        """Add a key for decryption. Do nothing if it is already installed.

        Raises:
            ValueError: ``secret`` is not a valid key, or the keyring is full.
        """
        ...

    def use(self, key_id: bytes) -> None:
        """Make a key the primary key, which is used for encryption.

        Raises:
            ValueError: The key is not installed.
        """
        ...

    def remove(self, key_id: bytes, *, leaked: bool) -> None:
        """Remove a key. Do nothing if it is not installed.

        ``leaked`` is true unless the operator has asked for a grace period. The key must then admit
        nobody, even if it was already removed with a grace period.

        Raises:
            ValueError: The key is the primary key.
        """
        ...
