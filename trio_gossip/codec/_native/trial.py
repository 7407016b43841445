"""Encoding of a reachability check's result, which travels as the payload of an ack.

A member requests the check by sending an indirect ping that names itself as the target. The result
is an array of two flags and an address: whether the member responded to a datagram, whether it
responded on a stream (each null if not tried), and the source address of the request.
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
    """The result of a reachability check by one intermediary.

    Attributes:
        datagrams, streams: Whether the member responded on that path; None if it was not tried.
        seen: The source address of the member's request, as the intermediary saw it.
    """

    datagrams: bool | None
    streams: bool | None
    seen: Address | None = None


def pack_trial(trial: Trial) -> bytes:
    """Encode the result of a reachability check as the payload of an ack."""
    seen = None if trial.seen is None else fields.pack_address(trial.seen)
    return dumps([trial.datagrams, trial.streams, seen])


def trial_untrusted(payload: bytes) -> Trial:
    """Decode the result of a reachability check from the payload of an ack.

    Raises:
        DecodeError: The payload is malformed.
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
