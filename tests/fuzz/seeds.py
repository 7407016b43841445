"""Seed inputs for the corpus: real messages in the input format of each target.

To write the seed files, which are deterministic, run::

    python -m tests.fuzz.seeds

Inputs that the fuzzer found are stored next to them, under names that :mod:`tests.fuzz.distil`
assigns.
"""

import json

from cbor2 import CBORTag, dumps

from tests.codec.lzw import compressed
from tests.fuzz import rpc
from tests.fuzz.expiring import expiring_seeds
from tests.fuzz.hints import hint_seeds
from tests.fuzz.jobs import job_seeds
from tests.fuzz.plain import CODEC, STRANGER, A, B
from tests.fuzz.presence import presence_seeds
from tests.fuzz.quorum import quorum_seeds
from tests.fuzz.sealed import KEYS, LABEL
from tests.fuzz.steps import step
from tests.fuzz.targets import CORPUS, TARGETS
from tests.fuzz.topics import topic_seeds
from tests.project.files import ROOT
from tests.services.serf.samples import MESSAGES as SERF_MESSAGES
from tests.services.serf.samples import STATE as SERF_STATE
from trio_gossip._control.wire import DONE, ERROR, ROW, pack, rows_of
from trio_gossip._model.addresses import Address
from trio_gossip._model.members import VERSIONS_DEFAULT
from trio_gossip._util.messagepack import write_map
from trio_gossip.codec import messages as wire
from trio_gossip.codec._beacon import Beacon, Kinship, encode_query, respond_untrusted
from trio_gossip.codec._memberlist.streams import write_frame
from trio_gossip.services._keys.wire import encode_answer
from trio_gossip.services._serf.wire import KEY_RESPONSE
from trio_gossip_transports._encrypted.sealing.memberlist_cipher import label_header

MESSAGES = [
    wire.Ping(7, "me", "a", A, b"\x01" * 8),
    wire.IndirectPing(8, "b", B, "a", 400, True, None),
    wire.Ack(7, b"payload", b"\x0c\x00" + b"\x01" * 8),
    wire.Nack(8),
    wire.Alive(5, "c", Address("::1", 7946), b"meta", VERSIONS_DEFAULT, "a"),
    wire.Suspect(10, "me", "a"),
    wire.Dead(1, "b", "b"),
    wire.Broadcast("a", 1, 2, b"news"),
    wire.UserMessage("a", b"hello"),
    wire.Leave(9, 1, "a"),
    wire.Conflict("a", A, Address("host.example", 1)),
    wire.BucketSums(7, "a", bytes(range(256))),
    wire.BucketRows(7, "a", 5, b"\x01" * 14),
    wire.BucketWants(7, "a", b"\x01" * 3, b"\x02" * 6),
    wire.Announce("a", 1, 3, 5000),
    wire.ServiceNews(2, b"\x88\x01\x00aa\x05\x01ak\x05Av"),
]

_RECORD = wire.Record("c", Address("10.0.0.7", 7946), b"meta", VERSIONS_DEFAULT, 3, 1)

STREAM_FRAMES = {
    "sync": [wire.SyncOpen("d", STRANGER, True), wire.SyncMembers([_RECORD]), wire.SyncEnd(1, b"")],
    "ping": [wire.StreamPing(4, "me", "a")],
    "message": [wire.MessageOpen("a", "me", 5), wire.MessageChunk(b"hello")],
    "answers": [wire.StreamAck(4), wire.MessageAck()],
    "refusal": [wire.Refusal(3, "no")],
    "service": [wire.ServiceRequest("a", "me", 1, b"payload"), wire.ServiceAnswer(b"answer")],
    "question": [wire.AwaitPlace(1, "hi", 2), wire.Ask(1, "hi", b"h", 1), wire.Piece(1, b"i")],
    "answer": [wire.Answer(1, 0, b"hi"), wire.Withdraw(1)],
}

ODD_VALUES = {
    "tag": CBORTag(35, "(a+)+$"),
    "map": {1: 2},
    "nested": [[[]]],
    "float": 1.5,
    "big": 2**64 - 1,
    "text": "\u4e2d\u202e\x00",
}
"""Invalid field values."""


def _packets():
    for message in MESSAGES:
        yield type(message).__name__.lower(), CODEC.pack([CODEC.encode(message)])
    yield "all", CODEC.pack([CODEC.encode(message) for message in MESSAGES])
    yield "many", CODEC.pack([CODEC.encode(wire.Nack(1))] * 60)
    yield "unknown", CODEC.pack([dumps([99, "later"]), CODEC.encode(wire.Nack(1))])
    for name, value in ODD_VALUES.items():
        yield name, CODEC.pack([dumps([0, value, "b", "a", None])])
        yield f"{name}_name", CODEC.pack([dumps([5, 1, value, value])])


def _engine_packets():
    for number, message in enumerate(MESSAGES):
        yield type(message).__name__.lower(), step(16 | number & 15, CODEC.encode(message))
    every = [CODEC.pack([CODEC.encode(message)]) for message in MESSAGES]
    yield "story", b"".join(step(1 + number % 3, data) for number, data in enumerate(every))
    yield "slow_story", b"".join(step(5 + number % 8, data) for number, data in enumerate(every))
    names = [
        wire.Alive(1, f"n{n}", Address("10.0.1.1", 1 + n), b"", VERSIONS_DEFAULT) for n in range(12)
    ]
    yield "crowd", b"".join(step(17, CODEC.encode(each)) for each in names)


def _go_members():
    captured = json.loads((ROOT / "tests/codec/memberlist_vectors.json").read_text())
    for op, kind in enumerate(("packets", "streams")):
        for number, data in enumerate(captured[kind].values()):
            yield f"{kind}{number:02}", step(op, bytes.fromhex(data))
    for size in (5, 20 << 20, (20 << 20) + 1):
        message = write_frame(wire.MessageOpen("", "", size)) + b"bytes"
        state = write_frame(wire.SyncOpen("", A, False, state_size=size)) + b"state"
        for name, data in (("message", message), ("state", state)):
            yield f"{name}{size}", step(1, data) + step(3, data)
            yield f"compressed_{name}{size}", step(1, compressed(data)) + step(3, compressed(data))


def _serf_members():
    for number, data in enumerate(SERF_MESSAGES):
        yield f"message{number}", step(0, data)
    yield "state", step(1, SERF_STATE)
    key = "a" * 44
    for result in (True, False):
        response = write_map(KEY_RESPONSE, Result=result, Message="no", Keys=[key], PrimaryKey=key)
        yield f"keys{result:d}", step(2, response)


def _bodies(sequence):
    return [CODEC.encode_frame(frame)[4:] for frame in sequence]


def _frames():
    for name, sequence in STREAM_FRAMES.items():
        yield name, b"".join(step(0, body) for body in _bodies(sequence))
        yield f"{name}_raw", step(1, b"".join(CODEC.encode_frame(frame) for frame in sequence))
    yield "long", step(1, (512 * 1024).to_bytes(4, "big") + b"\x83")
    yield "too_long", step(1, b"\xff\xff\xff\xff")
    yield "one_item", step(0, dumps([1]))
    yield "no_item", step(0, dumps([]))
    for name, value in ODD_VALUES.items():
        yield f"{name}_name", step(0, dumps([1, 19, 4, value, "a"]))


def _exchanges():
    for name, sequence in STREAM_FRAMES.items():
        for first in (0, 1):
            steps = b"".join(step(0, body) for body in _bodies(sequence))
            yield f"{name}_{first}", bytes((first,)) + steps
        yield f"{name}_late", b"\x01" + b"".join(step(6, body) for body in _bodies(sequence))
        yield f"{name}_broken", b"\0" + b"".join(step(248, body) for body in _bodies(sequence))


def _addresses():
    texts = ["host:80", "10.0.0.1", "[::1]:7946", "fe80::1%eth0", "::ffff:10.0.0.1", "[::1", "a:b"]
    texts += ["", ":80", "host:65536", "host:00080", "a b:1", "\u4e2d:1", "[fe80::1%25]:0"]
    texts += ["::%]"]  # must not parse unless its formatted form parses too
    for number, text in enumerate(texts):
        yield f"text{number:02}", text.encode()


def _beacons():
    own = Beacon(Kinship.SAME, True, b"token-01", 5000)
    for name, cluster in (("same", b"shop"), ("unnamed", bytes(4)), ("other", b"bank")):
        query = encode_query(b"12345678", cluster, (b"live", b""))
        yield f"query_{name}", query
        yield f"response_{name}", respond_untrusted(query, b"shop", (b"", b""), own)


def _key_files():
    lines = [key.text for key in KEYS]
    for number, key in enumerate(lines):
        yield f"one{number}", f"{key}\n".encode()
    yield "three", b"# keys\n\n" + "\n".join(lines).encode()
    yield "unpadded", lines[0].rstrip("=").encode()
    yield "twice", "\r\n".join([lines[0]] * 9).encode()
    yield "short", b"AAAA\n"
    yield "beyond_ascii", "\u4e2d\n".encode()
    yield "comments", b"#\n" * 9


def _control():
    requests = {"members": ["members"], "use": ["keys", "use", "0badcafe"], "leave": ["leave"]}
    for name, items in requests.items():
        yield name, step(1, pack(*items))
    tree = {"name": "me", "load": 0.5, "counters": {"a": 1, "b": {"c": [1, "x", None, b"y"]}}}
    response = [pack(ROW, *row) for row in rows_of(tree)]
    yield "answer", b"".join(step(1, each) for each in [*response, pack(DONE)])
    yield "one_read", step(1, b"".join(response))
    yield "error", step(1, pack(ERROR, "no such key"))
    yield "split", step(1, response[0][:7]) + step(1, response[0][7:])
    yield "body", step(0, response[0][4:])
    yield (
        "clash",
        b"".join(step(1, pack(ROW, "value", *r)) for r in ([1, "a", 1], [2, "a", "b", 2])),
    )
    yield (
        "depths",
        b"".join(step(1, pack(ROW, "list", depth, "a")) for depth in (-1, 0, 1, 2, 2**64)),
    )
    yield "no_path", step(1, pack(ROW, "list", 1)) + step(1, pack(ROW)) + step(0, dumps([1]))
    yield "long", step(1, b"\x00\x01\x00\x01") + step(1, b"\x00\x00\x00\x00")
    for name, value in ODD_VALUES.items():
        yield name, step(0, dumps([1, ROW, "value", 1, "a", value])) + step(0, dumps([value]))


def _key_requests():
    for operation in range(4):
        for phase in range(3):
            chunk = bytes((operation, phase, 2))
            yield f"request{operation}{phase}", step(1, bytes((operation, 0, 2))) + step(1, chunk)
    phases = [bytes((operation, phase, 2)) for operation in (1, 2) for phase in (0, 1)]
    yield "rotation", b"".join(step(1, chunk) for chunk in phases) + step(1, b"\3\0\0\1")
    yield "others", step(1, phases[0]) + step(3, phases[0]) + step(9, phases[1])
    yield "secret", step(1, phases[0]) + step(1, phases[1] + b"\0" + bytes(15))
    response = encode_answer("", (KEYS[0].id, KEYS[1].id))
    for what in range(8):
        yield f"change{what}", step(16 | what << 5, response) + step(16 | what << 5, b"\x80")
    yield "few", b"".join(step(0, dumps([1] * count)) for count in range(9))
    for name, value in ODD_VALUES.items():
        yield (
            name,
            step(0, dumps([1, value, 0, 0, value, value, value])) + step(0, dumps([1, "", value])),
        )
    yield "no", step(16 | 1 << 5, encode_answer("no room", (KEYS[0].id,)))


def _native_packets():
    for number, message in enumerate(MESSAGES):
        data = CODEC.pack([CODEC.encode(message)])
        yield f"good{number:02}", step(1, data) + step(4 | number << 3)
    fields = bytes(range(1, 9)) + bytes(5) + b"\x09" + bytes(16)
    for kind in range(3):
        yield f"kind{kind}", step(2 | kind << 3, fields)
        yield f"boot{kind}", step(2 | (kind + 9) << 3, fields) + step(2 | (kind + 15) << 3, fields)
    yield "token", step(3, bytes(12) + b"\x20\x01\xff") + step(3 | 1 << 3, fields)
    yield "replay", b"".join(step(4 | number << 3) for number in range(4))
    yield "altered", b"".join(step(5, bytes((at, 128))) for at in (0, 2, 8, 15, 20, 40))
    yield "writes", step(6 | 1 << 3, b"to you") + step(6, b"to nobody") + step(7 | 8 << 3)
    yield "keys", step(7, b"\x20") + step(7, b"\x01") + step(1, b"x") + step(7, b"\x12")
    yield "counter", step(3, bytes(8) + b"\xff" * 6) + step(1, b"x")
    for kind in (0xE1, 0xE2, 0xE3, 0xE4, 0xE5, 0x82):
        starts = bytes((kind,)) + KEYS[0].id
        yield f"raw{kind:x}", step(0, starts + bytes(46)) + step(0, starts + bytes(31))
    yield "short", b"".join(step(0, b"\xe3" * size) for size in (1, 5, 6, 13, 34))


def _memberlist_packets():
    data = CODEC.pack([CODEC.encode(MESSAGES[0])])
    padded = b"fifteen bytes..\x01"
    for what in (1, 2, 3):
        for version in range(3):
            yield f"v{version}_{what}", step(what | version << 2, bytes(12) + data)
        yield f"padded{what}", step(what, bytes(12) + padded) + step(what, bytes(12) + bytes(16))
        for key in range(3):
            yield f"key{key}_{what}", step(what | 4 | key << 4, bytes(12) + data)
    for size in (0, 1, 4, 12, 28):
        yield f"short{size}", step(0, label_header(LABEL) + b"\x01" * size)
    yield "plain", step(0, label_header(LABEL) + b"\x00\x83\xa4Node") + step(0, data)
    yield "other", step(0, label_header(b"other") + bytes(40)) + step(0, b"\xf4") + step(0)


def _streams():
    for how in range(8):
        sequence = b"".join(step(2, CODEC.encode_frame(frame)) for frame in STREAM_FRAMES["sync"])
        yield f"talk{how}", bytes((how,)) + sequence + step(3)
    for kind in range(5):
        chunk = bytes((kind, 16)) + bytes(16)
        yield f"kind{kind}", b"\0" + step(1, chunk)
        yield f"kind{kind}_accepted", b"\x01" + step(1, chunk)
    for size in (0, 5, 16, 17, 255):
        yield f"keyring{size}", b"\0" + step(1, bytes((2, size)) + bytes(16))
    for what in (4, 5, 6, 7):
        yield f"what{what}", b"\x01" + step(what, b"chunk") + step(2, b"more")
    yield "raw", b"\x01" + step(0, b"\xe8" + KEYS[0].id + bytes(16) + b"\0\0\0\x11" + bytes(17))
    yield "refused", b"\0" + step(0, b"\xea\x02" + KEYS[0].id)
    yield "empty", b"\x01" + step(1) + step(3) + step(2, b"after the end")


def _memberlist_streams():
    frame = bytes(12) + CODEC.encode_frame(STREAM_FRAMES["ping"][0])
    for how in range(8):
        yield f"good{how}", bytes((how,)) + step(1 | 1 << 4, frame) + step(3 | 1 << 4, frame)
    for version in range(3):
        yield f"v{version}", b"\x05" + step(1 | version << 4, bytes(12) + b"fifteen bytes..\x01")
    for key in range(3):
        yield f"key{key}", b"\x05" + step(1 | (key | 4) << 2, frame)
    yield "length", b"\x05" + step(2 | 0xD0, frame)
    for size in (20 << 20, 32 << 20, 33 << 20):
        yield f"large{size}", b"\x05" + step(0, b"\x0a" + size.to_bytes(4, "big")) + step(1, frame)
    yield "label", b"\x01" + step(0, label_header(LABEL)[:3]) + step(0, label_header(LABEL)[3:])
    yield "other", b"\x01" + step(0, label_header(b"other"))
    yield "plain", b"\x07" + step(0, b"\x08\x81") + step(0, b"more")
    yield "empty", b"\x05" + step(1 | 1 << 4)


def _rpc_calls():
    there, back = step(rpc.DELIVER | 16 | 7 << 5), step(rpc.DELIVER | 7 << 5)
    for name, arguments in (("short", b"\1\0\0"), ("waiting", b"\1\5\2"), ("nested", b"\1\5\4")):
        calls = back + step(rpc.CALL | 4 << 5, arguments) + there + back + there
        yield name, calls + step(rpc.FINISH | 1 << 5, b"\0\4") + back + step(rpc.CANCEL) + there
        yield f"{name}_drain", calls + step(rpc.DRAIN | 16) + back + step(rpc.BREAK)
    for kind in range(8):
        forged = (step(rpc.FORGE | way, bytes((kind, 1, 1))) for way in (0, 16))
        yield f"forged{kind}", back + step(rpc.CALL, b"\1\4\0") + b"".join(forged)
    stamped = back + step(rpc.CALL | 7 << 5, b"\1\0\x10") + there
    yield "expired", stamped + step(rpc.FINISH | 7 << 5) + back + there
    yield "forged_stamps", stamped + step(rpc.FORGE | 16, b"\x08\4\0" + bytes(32))
    for verdict in ("expired", "shed"):
        yield f"forged_{verdict}", stamped + step(rpc.FORGE, b"\x09\4\0" + verdict.encode())


SEEDS = {
    "rpc_calls": _rpc_calls,
    "topic_streams": topic_seeds,
    "native_packets": _native_packets,
    "memberlist_packets": _memberlist_packets,
    "native_streams": _streams,
    "memberlist_streams": _memberlist_streams,
    "job_messages": job_seeds,
    "expiring_streams": expiring_seeds,
    "presence_messages": presence_seeds,
    "hint_messages": hint_seeds,
    "quorum_messages": quorum_seeds,
    "key_requests": _key_requests,
    "control": _control,
    "packet": _packets,
    "frames": _frames,
    "go_members": _go_members,
    "serf_members": _serf_members,
    "engine_packets": _engine_packets,
    "engine_accepted": _exchanges,
    "engine_dialled": _exchanges,
    "address": _addresses,
    "beacons": _beacons,
    "key_file": _key_files,
}
"""Generators of seed names and bytes, by target."""


def seeds_of(target):
    """Return the seed inputs of a target, keyed by file name."""
    return dict(SEEDS[target]())


def main():
    """Write the seed files of all targets."""
    for target in TARGETS:
        folder = CORPUS / target
        folder.mkdir(parents=True, exist_ok=True)
        for name, data in seeds_of(target).items():
            (folder / name).write_bytes(data)
        print(f"{target}: {len(list(folder.iterdir()))} inputs")


if __name__ == "__main__":
    main()
