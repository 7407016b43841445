"""memberlist's datagram encryption, for clusters that use its protocol.

A datagram is ``label header | version | nonce 12 | ciphertext and tag 16``. The label header, ``F4
| length 1 | label``, is unencrypted, and omitted if there is no label. The label is also
authenticated as associated data.

The format has no sessions, handshakes or replay protection, and limits the number of messages per
key; see :mod:`.memberlist_cipher`. Prefer the native format when all members run this library.
"""

from __future__ import annotations

import os
from collections import Counter
from typing import TYPE_CHECKING, Final

from trio_gossip_transports._encrypted.sealing.base import Opened, Trouble
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import (
    LABEL,
    SEALED_BYTES,
    Flaw,
    MemberlistCipher,
    label_header,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio_gossip._model.addresses import Address
    from trio_gossip_transports._keyring.keyring import Keyring

_MAPS: Final = range(0x80, 0x90)
"""Second byte of an unencrypted memberlist message: a MessagePack fixmap."""

_SHORT_TEXTS: Final = range(0xA0, 0xC0)
"""Third byte of such a message: a MessagePack fixstr, holding a capitalized field name."""

_ARRAYS: Final = range(0x80, 0xA0)
"""First byte of an unencrypted native packet: a CBOR array."""

_SEALED: Final = range(2)
"""First byte of an encrypted packet (the version), but also of a plain ping or indirect ping."""

_TYPES: Final = range(14)
"""First byte of an unencrypted memberlist message: its type."""

_LABELLED: Final = bytes((LABEL,))
_NOTHING: Final = Opened([], [])


class MemberlistSealer:
    """The encryption of one member's datagrams in memberlist's format, version 1.

    Version 0 is accepted but never produced. The counters are ``other_label``, ``unsealed``,
    ``unknown_key`` (which includes forgeries, as the two are indistinguishable), ``padding``
    (version 0 only), ``garbage`` and ``short``.
    """

    def __init__(
        self, keyring: Keyring, label: bytes = b"", *, entropy: Callable[[int], bytes] = os.urandom
    ) -> None:
        self.counts: Counter[str] = Counter()
        self._cipher = MemberlistCipher(keyring, entropy=entropy)
        self._label = label
        self._header = label_header(label)
        self.overhead = len(self._header) + SEALED_BYTES

    def seal(self, data: bytes, address: Address, now: float) -> list[tuple[bytes, Address]]:
        """Encrypt a packet with the primary key. Always returns exactly one datagram."""
        return [(self._header + self._cipher.seal(data, self._label), address)]

    def open(self, data: bytes, source: Address, now: float) -> Opened:
        """Decrypt a datagram with the first key that authenticates it. Never produces a reply.

        ``Trouble.UNSEALED`` means that everything after the label header is unencrypted.
        """
        header = self._header
        if not data.startswith(header) or (not header and data[:1] == _LABELLED):
            return self._other_label(data)
        body = data[len(header) :]
        opened = self._cipher.open_untrusted(body, self._label)
        if isinstance(opened, bytes):
            return Opened([opened], [])
        return self._reject(body, opened)

    def _reject(self, body: bytes, flaw: Flaw) -> Opened:
        if _is_plain(body):
            self.counts["unsealed"] += 1
            return Opened([], [], Trouble.UNSEALED)
        if flaw is Flaw.VERSION:
            self.counts["garbage"] += 1
            return _NOTHING
        self.counts[flaw.value] += 1
        return Opened([], [], Trouble.UNKNOWN_KEY if flaw is Flaw.UNKNOWN_KEY else None)

    def _other_label(self, data: bytes) -> Opened:
        is_labelled = len(data) > 2 and data[0] == LABEL and 0 < data[1] < len(data) - 1
        if is_labelled or _is_plain(data) or (len(data) >= SEALED_BYTES and data[0] in _SEALED):
            self.counts["other_label"] += 1
            return Opened([], [], Trouble.OTHER_LABEL)
        self.counts["garbage" if data else "short"] += 1
        return _NOTHING


def _is_plain(body: bytes) -> bool:
    """Return whether ``body`` looks like an unencrypted packet.

    An unencrypted ping starts like an encrypted packet, so call this only after decryption has
    failed. Even then, about one in a thousand packets encrypted with an unknown key looks
    unencrypted.
    """
    if len(body) < 2:
        return False
    if body[0] in _SEALED:
        field = body[3:4]
        return field.isupper() and body[1] in _MAPS and body[2] in _SHORT_TEXTS
    return body[0] in _TYPES or body[0] in _ARRAYS
