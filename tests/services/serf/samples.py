"""Valid messages of Serf, which tests and fuzzers vary."""

import msgpack

from tests.services.serf.messages import JOIN_OF_S2, LEAVE_OF_PY, message, state
from tests.services.serf.queries import (
    EVENT_OF_AN_AGENT,
    NAMES,
    OF_AN_AGENT,
    by_tag,
    query,
)

TARGET = {"IP": bytes((127, 0, 0, 2)), "Port": 1, "Zone": ""}
MESSAGES = [
    *(JOIN_OF_S2, LEAVE_OF_PY, EVENT_OF_AN_AGENT, OF_AN_AGENT),
    query(Filters=[by_tag("role", "^(web|db)$"), b"\0" + msgpack.packb(NAMES)]),
    query(Name="_serf_conflict", Payload=NAMES[2].encode()),
    message(5, LTime=1, ID=7, From=NAMES[1], Flags=0, Payload=b"x"),
    message(9, DestAddr=TARGET, DestName="x") + message(5, LTime=1, ID=7),
]
STATE = state(
    StatusLTimes=dict.fromkeys(NAMES, 3),
    LeftMembers=[NAMES[1]],
    Events=[None, {"LTime": 2, "Events": [{"Name": "a", "Payload": b"b"}]}],
)
