"""A member that holds the silences of an Alertmanager cluster, and silences one alert for an hour.

    python alertmanager_silences.py 10.0.0.1:9094 DiskFull

The messages are those of Alertmanager's cluster.proto and silence.proto. The few fields that matter
are read and written here by their numbers, so that the example needs no generated code.
"""

import io
import sys
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass

import trio

from trio_gossip import open_member

SILENCES = b"sil"  # the key of their Part; the notification log has b"nfl"
RETENTION_SECONDS = 120 * 3600  # Alertmanager's default for silences that have ended


def write_number(number: int) -> bytes:
    if number < 0x80:
        return bytes([number])
    return bytes([0x80 | number % 0x80]) + write_number(number // 0x80)


def with_length(data: bytes) -> bytes:
    return write_number(len(data)) + data


def write_message(fields: dict[int, bytes]) -> bytes:
    return b"".join(write_number(8 * key + 2) + with_length(data) for key, data in fields.items())


def write_time(seconds: int) -> bytes:
    return b"\x08" + write_number(seconds)  # field 1 of a Timestamp


def read_number(stream: io.BytesIO) -> int:
    number = 0
    for shift in range(0, 70, 7):
        [byte] = stream.read(1)
        number += byte % 0x80 << shift
        if byte < 0x80:
            return number
    raise ValueError("a number has more than 64 bits")


def read_fields(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield each field's number and value. An integer's value is its big-endian bytes."""
    stream = io.BytesIO(message)
    while stream.tell() < len(message):
        key, kind = divmod(read_number(stream), 8)
        if kind == 0:
            yield key, read_number(stream).to_bytes(10)
        elif kind == 2:
            yield key, stream.read(read_number(stream))
        else:
            raise ValueError(f"field {key} has the unexpected type {kind}")


def read_time(message: bytes) -> int:
    """Return a Timestamp in nanoseconds."""
    fields = dict(read_fields(message))
    return int.from_bytes(fields.get(1, b"")) * 10**9 + int.from_bytes(fields.get(2, b""))


@dataclass(frozen=True)
class Silence:
    id: str
    comment: str
    updated_at: int
    expires_at: int
    encoded: bytes
    """The MeshSilence as it arrived, so that fields unknown to this program are passed on."""


def read_silence(encoded: bytes) -> Silence:
    outer = dict(read_fields(encoded))
    inner = dict(read_fields(outer[1]))
    return Silence(
        id=inner[1].decode(),
        comment=inner.get(9, b"").decode(),
        updated_at=read_time(inner[5]),
        expires_at=read_time(outer[2]),
        encoded=encoded,
    )


class Silences:
    def __init__(self) -> None:
        self.by_id: dict[str, Silence] = {}

    def snapshot(self) -> bytes:
        """Return a FullState with one Part."""
        now = time.time_ns()
        self.by_id = {key: each for key, each in self.by_id.items() if each.expires_at > now}
        data = b"".join(with_length(self.by_id[key].encoded) for key in sorted(self.by_id))
        return write_message({1: write_message({1: SILENCES, 2: data})})

    def merge(self, data: bytes) -> None:
        """Merge a broadcast, which is a Part, or a FullState, which lists them in field 1."""
        fields = list(read_fields(data))
        is_broadcast = any(key == 2 for key, _ in fields)
        parts = [data] if is_broadcast else [part for _, part in fields]
        for part in parts:
            content = dict(read_fields(part))
            if content.get(1) == SILENCES:
                self._merge_silences(content.get(2, b""))

    def _merge_silences(self, data: bytes) -> None:
        stream = io.BytesIO(data)
        while stream.tell() < len(data):
            silence = read_silence(stream.read(read_number(stream)))
            known = self.by_id.get(silence.id)
            if known is None or known.updated_at < silence.updated_at:
                self.by_id[silence.id] = silence

    def add(self, alert: str, comment: str, seconds: int = 3600) -> bytes:
        """Silence the alerts of this name, and return the delta."""
        now = int(time.time())
        silence = {
            1: str(uuid.uuid4()).encode(),  # id
            2: write_message({2: b"alertname", 3: alert.encode()}),  # matchers
            3: write_time(now),  # starts_at
            4: write_time(now + seconds),  # ends_at
            5: write_time(now),  # updated_at
            8: b"trio-gossip",  # created_by
            9: comment.encode(),
        }
        expires_at = write_time(now + seconds + RETENTION_SECONDS)
        encoded = write_message({1: write_message(silence), 2: expires_at})
        delta = write_message({1: SILENCES, 2: with_length(encoded)})
        self.merge(delta)
        return delta


async def main(seed: str, alert: str) -> None:
    state = Silences()
    async with open_member("silencer", join=[seed], wire="memberlist", env=True) as cluster:
        replica = await cluster.replicate("silences", snapshot=state.snapshot, merge=state.merge)
        replica.publish(state.add(alert, "set from Python"))
        while True:
            print(sorted(silence.comment for silence in state.by_id.values()))
            await trio.sleep(1)


if __name__ == "__main__":
    try:
        trio.run(main, sys.argv[1], sys.argv[2])
    except* KeyboardInterrupt:
        pass
