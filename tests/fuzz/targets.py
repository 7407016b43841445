"""Registry of fuzz targets: ``bytes -> None`` functions for Hypothesis, atheris and replay.

A target accepts any bytes and catches the exceptions that its parser is allowed to raise. Any other
exception is a finding. Targets are deterministic, so a finding can be replayed.
"""

from functools import cache
from pathlib import Path

from tests.fuzz.expiring import expiring_streams
from tests.fuzz.hints import hint_messages
from tests.fuzz.jobs import job_messages
from tests.fuzz.keys import key_requests
from tests.fuzz.plain import (
    address,
    beacons,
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
from tests.fuzz.quorum import quorum_messages
from tests.fuzz.rpc import rpc_calls
from tests.fuzz.sealed import memberlist_packets, memberlist_streams, native_packets, native_streams
from tests.fuzz.serf import serf_members
from tests.fuzz.topics import topic_streams
from tests.project.files import project_files

CORPUS = Path(__file__).resolve().parent / "corpus"
"""The committed corpus of small inputs, with one folder per target."""

INPUT_BYTES_MAX = 2048
"""Maximum size of a generated input. ``tests/codec/test_hostile*.py`` have larger packets."""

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
            beacons,
            key_file,
        ),
        *(native_packets, memberlist_packets, native_streams, memberlist_streams),
        *(control, rpc_calls, key_requests, job_messages, presence_messages, topic_streams),
        *(hint_messages, expiring_streams, quorum_messages),
    )
}
"""Targets by name."""


@cache
def corpus_of(target):
    """Return the committed inputs of a target, in a fixed order."""
    return project_files(CORPUS / target)
