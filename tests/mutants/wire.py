"""Mutants of the wire format: sizes, counts, limits and the handling of bad packets."""

from tests.mutants.catalogue import mutant
from trio_gossip.codec._base import DecodeError
from trio_gossip.codec._native import codec as wire
from trio_gossip.codec._native import fields, frame_coders, frames
from trio_gossip.codec._native.codec import NativeCodec, PacketRoom
from trio_gossip.codec.messages import Broadcast
from trio_gossip.engine._context import Context
from trio_gossip.engine._messaging import messages


@mutant("quickwit/chitchat 170: the size was computed for another head than the one that was sent")
def header_size_is_not_counted(patch):
    """Ignore the header's size, so that a completely filled packet exceeds the limit."""

    def init(original, self, packet_limit):
        original(self, packet_limit + 2)

    patch.wrap(PacketRoom, "__init__", init)


@mutant("al8n/memberlist 161: a packet limit above that of the link made all full packets vanish")
def the_limit_of_the_link_is_ignored(patch):
    """Fill packets up to the configured size, although the transport's limit is lower."""

    def init(original, self, config, me, codec, rng, transport_limit, *, table=None):
        original(self, config, me, codec, rng, 8 * transport_limit, table=table)

    patch.wrap(Context, "__init__", init)


@mutant("foca 35: custom broadcasts behind small messages made packets that nobody could read")
def final_broadcast_is_not_counted(patch):
    """Omit a final broadcast from the header's message count, which leaves trailing bytes."""
    code = bytes((0x85, Broadcast.code))

    def pack(original, self, parts):
        packet = original(self, parts)
        if len(parts) > 1 and parts[-1][:2] == code:
            packet = original(self, parts[:-1]) + parts[-1]
        return packet

    patch.wrap(NativeCodec, "pack", pack)


@mutant("foca 18: the last of several entries fell off the end")
def last_message_of_a_packet_is_lost(patch):
    """Drop the last message of a packet that has several messages."""

    def unpack(original, self, data):
        messages = original(self, data)
        return messages[:-1] if len(messages) > 1 else messages

    patch.wrap(NativeCodec, "unpack_untrusted", unpack)


@mutant(
    "memberlist 357, 361, 363, 368 and 369: malformed input ended the process; and"
    " quickwit/chitchat 183: one receive error ended the server's loop",
)
def a_bad_packet_ends_the_engine(patch):
    """Let an exception escape from the engine when the decoder rejects a packet."""

    def unpack(original, self, data):
        try:
            return original(self, data)
        except DecodeError as error:
            raise IndexError(str(error)) from error

    patch.wrap(NativeCodec, "unpack_untrusted", unpack)


@mutant("memberlist 357: an index into version bytes that were not there")
def version_bytes_of_any_length(patch):
    """Unpack the version bytes without checking their length."""

    def versions(original, value):
        if type(value) is not bytes:
            raise DecodeError("field")
        return value

    patch.wrap(fields, "versions", versions)


@mutant("al8n/memberlist 56768ec: alive at incarnation 0 made a record that nobody could see")
def incarnation_zero_is_accepted(patch):
    """Accept a claim at incarnation 0, which is below any valid incarnation."""

    def incarnation(original, value):
        return value if value == 0 and type(value) is int else original(value)

    patch.wrap(fields, "incarnation", incarnation)


@mutant("al8n/memberlist 174: a nested field that was longer than its reader smuggled bytes in")
def trailing_bytes_are_accepted(patch):
    """Accept trailing bytes after the last message of a packet."""

    def load(original, data, start, count):
        try:
            return original(data, start, count)
        except DecodeError as error:
            if error.reason != "trailing":
                raise
        for end in range(len(data) - 1, start, -1):
            try:
                return original(data[:end], start, count)
            except DecodeError:
                continue
        raise DecodeError("trailing")

    patch.wrap(wire, "load_arrays_untrusted", load)


@mutant("memberlist 363: a length in a header was believed, tens of megabytes of it")
def frames_of_any_length(patch):
    """Let an unknown peer announce a frame of gigabytes, and buffer whatever it sends."""
    patch.value(frames, "FRAME_BYTES_MAX", 1 << 32)
    patch.value(frame_coders, "FRAME_BYTES_MAX", 1 << 32)


@mutant("al8n/memberlist 158: half a gigabyte of queued payload was possible")
def buffered_messages_are_unbounded(patch):
    """Let peers make a member buffer any number of incomplete messages."""
    patch.value(messages, "HELD_MESSAGES", 1 << 30)
