"""What a helper found that tried the address of the very member that asked: the payload of its ack.

An array of two flags and an address: whether a datagram was answered there, whether a stream was
(null where none was tried), and from where the request came.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import attrs
from cbor2 import dumps

from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native import fields
from trio_gossip.codec._native.cbor import load_arrays_untrusted

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address


@attrs.frozen
class Trial:
    """What one helper found.

    Attributes:
        datagrams, streams: whether they were answered; None if that was not tried.
        seen: from where the member speaks, as the helper sees it.
    """

    datagrams: bool | None
    streams: bool | None
    seen: Address | None = None


def pack_trial(trial: Trial) -> bytes:
    """A finding as the payload of an ack."""
    seen = None if trial.seen is None else fields.pack_address(trial.seen)
    return dumps([trial.datagrams, trial.streams, seen])


def trial_untrusted(payload: bytes) -> Trial:
    """Read the payload of an ack.

    Raises:
        DecodeError: it is no finding.
    """
    [items] = load_arrays_untrusted(payload, 0, 1)
    if len(items) != 3:
        raise DecodeError("shape")
    datagrams, streams, seen = items
    return Trial(
        None if datagrams is None else fields.flag(datagrams),
        None if streams is None else fields.flag(streams),
        fields.optional_address(seen),
    )
