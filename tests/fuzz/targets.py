"""All targets by name: ``bytes -> None`` each, for hypothesis, for atheris and for plain replay.

A target takes any bytes. What the parser may raise is caught in it; whatever else escapes is a
finding. Each input does the same every time, so that a finding can be replayed.
"""

from pathlib import Path

from tests.fuzz.jobs import job_messages
from tests.fuzz.keys import key_requests
from tests.fuzz.plain import (
    address,
    control,
    engine_accepted,
    engine_dialled,
    engine_packets,
    frames,
    go_members,
    key_file,
    packet,
)
from tests.fuzz.presence import presence_messages
from tests.fuzz.rpc import rpc_calls
from tests.fuzz.sealed import memberlist_packets, memberlist_streams, native_packets, native_streams
from tests.fuzz.serf import serf_members
from tests.fuzz.topics import topic_streams
from tests.project.files import project_files

CORPUS = Path(__file__).resolve().parent / "corpus"
"""Small inputs that are committed: a folder for each target."""

INPUT_BYTES_MAX = 2048
"""Longest input that the fuzzer makes. The longest packets have a benchmark, ``bench_hostile``."""

TARGETS = {
    target.__name__: target
    for target in (
        *(
            packet,
            frames,
            go_members,
            serf_members,
            engine_packets,
            engine_accepted,
            engine_dialled,
            address,
            key_file,
        ),
        *(native_packets, memberlist_packets, native_streams, memberlist_streams),
        *(control, rpc_calls, key_requests, job_messages, presence_messages, topic_streams),
    )
}
"""Targets by name."""


def corpus_of(target):
    """The committed inputs of a target, in a fixed order."""
    return project_files(CORPUS / target)
