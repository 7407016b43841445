"""Short descriptions of protocol messages, for displaying the packets in a trace."""

from __future__ import annotations

from trio_gossip.codec._base import DecodeError
from trio_gossip.codec.messages import (
    Ack,
    Alive,
    Announce,
    Broadcast,
    BucketRows,
    BucketSums,
    BucketWants,
    Conflict,
    Dead,
    IndirectPing,
    Leave,
    Nack,
    Ping,
    Suspect,
    UserMessage,
)
from trio_gossip.services._serf.wire import (
    Intent,
    Query,
    Relayed,
    Response,
    UserEvent,
    read_untrusted,
)


def _serf_text(payload: bytes) -> str:
    """Describe the Serf message in a user message's payload, or return "" if there is none."""
    try:
        message = read_untrusted(payload)
    except DecodeError:
        return ""
    match message:
        case Intent(time=time, member=member, leaves=leaves):
            return f"{member} {'leaves' if leaves else 'joins'} at {time}"
        case UserEvent(time=time, name=name):
            return f"event {name} at {time}"
        case Query(time=time, name=name, source=source):
            return f"query {name} of {source} at {time}"
        case Response(time=time, member=member, is_ack=is_ack):
            return f"{'receipt' if is_ack else 'answer'} of {member} to {time}"
        case Relayed(address=address):
            return f"answer by way of this member to {address}"


def message_text(message: object) -> str:
    """Return a short description of a protocol message."""
    match message:
        case Ping(target=target):
            return f"ping {target}"
        case IndirectPing(target=target, source=source):
            return f"indirect ping {target} for {source}"
        case Ack():
            return "ack"
        case Nack():
            return "nack"
        case Alive(name=name, incarnation=incarnation):
            return f"alive {name}@{incarnation}"
        case Suspect(name=name, incarnation=incarnation, accuser=accuser):
            return f"suspect {name}@{incarnation} by {accuser}"
        case Dead(name=name, incarnation=incarnation, accuser=accuser):
            if message.is_goodbye:
                return f"goodbye {name}@{incarnation}"
            return f"dead {name}@{incarnation} by {accuser}"
        case Broadcast(origin=origin, counter=counter, payload=payload):
            return f"broadcast {origin}#{counter} {len(payload)} bytes"
        case Announce(origin=origin, counter=counter, size=size):
            return f"announcement {origin}#{counter} {size} bytes"
        case UserMessage(sender="", payload=payload) if text := _serf_text(payload):
            return text
        case UserMessage(sender=sender, payload=payload):
            of_sender = f"of {sender} " if sender else ""
            return f"message {of_sender}{len(payload)} bytes"
        case Leave(name=name, incarnation=incarnation):
            return f"leave {name}@{incarnation}"
        case Conflict(name=name, holder=holder):
            return f"conflict {name} held at {holder}"
        case BucketSums(source=source):
            return f"bucket sums of {source}"
        case BucketRows(source=source, buckets=buckets):
            return f"bucket rows of {source} {buckets.bit_count()} buckets"
        case BucketWants(source=source):
            return f"bucket wants of {source}"
        case _:
            return type(message).__name__.lower()
