"""Beacons: unencrypted datagrams by which a member asks a process whether it is of its cluster.

They let a member pass over the processes of other clusters without contacting them, and tell a
wrong key from another cluster. They are not authenticated, so they only decide which addresses are
dialled. ``docs/internals/wire.md`` specifies the format.
"""

from __future__ import annotations

from enum import IntEnum
from struct import Struct
from typing import TYPE_CHECKING, Final, NamedTuple

from trio_gossip._model.locator import QUERY_PREFIX
from trio_gossip._model.seeds import SIGNPOST_PORTS
from trio_gossip._util.checksum import blake2b

if TYPE_CHECKING:
    from collections.abc import Sequence

    from trio_gossip._model.locator import Labels

_RESPONSE_PREFIX: Final = b"\xd2TG1"
_QUERY: Final = Struct(">4s8s4s4s4s6x?")
"""Padded to the size of a response, so that a forged source gains an attacker nothing."""
_RESPONSE: Final = Struct(">4s8sB?8sQB")


class Kinship(IntEnum):
    """How the cluster of a responding process relates to that of the querying one."""

    OTHER = 0
    COMPATIBLE = 1
    """Only one of the two has a cluster name, which the other would adopt."""
    SAME = 2


class Beacon(NamedTuple):
    """A response. The process of another cluster reveals nothing else about itself.

    Attributes:
        is_automatic: Whether the process has chosen its port by itself.
        token: Identifies the process to those who know its name; see :func:`token_of`.
        established_ms: Milliseconds since the member first became ready; 0 if it has not, is
            refused by its cluster, or is leaving.
        wait_seconds: Seconds for which the member waits for a cluster that has refused it.
    """

    kinship: Kinship
    is_automatic: bool = False
    token: bytes = bytes(8)
    established_ms: int = 0
    wait_seconds: int = 0

    @property
    def is_established_kin(self) -> bool:
        """Return whether the process is an established member with the same cluster name."""
        return self.kinship is Kinship.SAME and self.established_ms > 0


def token_of(name: str, life: int) -> bytes:
    """Return the token of one process of a member."""
    return blake2b(f"{life} {name}".encode(), digest_size=8).digest()


def signposts_of(cluster: bytes, label: bytes) -> list[int]:
    """Return the two ports at which the processes of a cluster tell their own ports."""
    first, step = blake2b(cluster + label, digest_size=2).digest()
    return [SIGNPOST_PORTS[first], SIGNPOST_PORTS[(first + (step | 1)) % 256]]


def _label_tags(labels: Sequence[bytes], nonce: bytes) -> list[bytes]:
    return [blake2b(label, digest_size=4, key=nonce).digest() for label in labels]


def encode_query(
    nonce: bytes, cluster: bytes, labels: Labels, *, is_refused: bool = False
) -> bytes:
    """Encode a query, given eight random bytes, the cluster id and the labels."""
    return _QUERY.pack(QUERY_PREFIX, nonce, cluster, *_label_tags(labels, nonce), is_refused)


def is_refused_kin(query: bytes, response: bytes) -> bool:
    """Return whether a process of this cluster says in a query that its target refuses it."""
    *_, is_refused = _QUERY.unpack_from(query)
    return bool(is_refused) and is_for_kin(response)


def is_for_kin(response: bytes) -> bool:
    """Return whether a response goes to a process with the same cluster name and label."""
    _, _, kinship, *_ = _RESPONSE.unpack_from(response)
    return bool(kinship == Kinship.SAME)


def respond_untrusted(
    query: bytes, cluster: bytes, labels: Sequence[bytes], own: Beacon
) -> bytes | None:
    """Return the response to a query, or None if the query is malformed."""
    if len(query) < _QUERY.size or not query.startswith(QUERY_PREFIX):
        return None
    _, nonce, theirs, *tags, _ = _QUERY.unpack_from(query)
    has_other_label = {*tags}.isdisjoint(_label_tags(labels, nonce))
    if has_other_label or (theirs != cluster and any(theirs) and any(cluster)):
        own = Beacon(Kinship.OTHER)
    elif theirs != cluster:
        own = own._replace(kinship=Kinship.COMPATIBLE)
    return _RESPONSE.pack(_RESPONSE_PREFIX, nonce, *own)


def parse_response_untrusted(data: bytes, nonce: bytes) -> Beacon | None:
    """Decode a response, or return None if it is malformed or belongs to another query."""
    if len(data) < _RESPONSE.size or not data.startswith(_RESPONSE_PREFIX + nonce):
        return None
    _, _, kinship, *rest = _RESPONSE.unpack_from(data)
    return Beacon(Kinship(kinship), *rest) if kinship <= Kinship.SAME else None
