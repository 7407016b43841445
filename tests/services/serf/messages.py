"""Building and reading the messages of Serf's membership."""

import msgpack

JOIN_OF_S2 = bytes.fromhex("0182a54c54696d6503a44e6f6465a57365726632")  # serf2, at Lamport time 3
# py1, at Lamport time 8
LEAVE_OF_PY = bytes.fromhex("0083a54c54696d6508a44e6f6465a3707931a55072756e65c2")


def message(kind, **values):
    return bytes((kind,)) + msgpack.packb(values, use_bin_type=False)


def unpack(data):
    return data[0], msgpack.unpackb(data[1:])


def state(**values):
    at_rest = {
        "EventLTime": 1,
        "Events": [None] * 512,
        "LTime": 1,
        "LeftMembers": [],
        "QueryLTime": 1,
    }
    return message(2, **{**at_rest, "StatusLTimes": {}, **values})


def merge(serf, host, data):
    serf.merge_untrusted(data)
    while host.deadline <= host.now:
        host.deadline = float("inf")
        serf.handle_timeout()
