"""After a rollback, the previous release uses the files that today's code has written."""

import math
import os
import subprocess
import sys

import pytest

from tests.compatibility.mixed import PATIENCE
from tests.compatibility.versions import importing_from, unpack
from tests.project.files import ROOT
from trio_gossip_transports import Key, Keyring

pytestmark = [pytest.mark.sockets, pytest.mark.long]

PROGRAM = """
import sys
from trio_gossip import start_member

name = sys.argv[1]
with start_member("a", "127.0.0.1:0", store="gossip.db", leave_linger=0) as member:
    member.wait_ready()
    revoked = member.expiring("revoked", ttl=3600)
    saved = []
    member.replicate("notes", snapshot=name.encode, merge=saved.append, save=True)
    member.run_once("migration", print, "migrated")
    print(
        member.trouble(),
        [item.key for item in member.shared.items()],
        [(item.key, len(item.value)) for item in revoked.items()],
        saved,
    )

    for keys in (member.shared, revoked):
        keys.set("deleted", b"1")
        keys.delete("deleted")
    member.shared.set(name, b"1")
    revoked.set(name, bytes(1024 * 1024))
"""


def test_a_store_is_whole_after_a_rollback_and_after_the_next_upgrade(tmp_path):
    def run(code, name):
        done = subprocess.run(
            [sys.executable, "-c", PROGRAM, name],
            cwd=tmp_path,
            env=os.environ | importing_from(code),
            capture_output=True,
            text=True,
            check=False,
            timeout=2 * PATIENCE,
        )
        assert (done.returncode, done.stderr) == (0, "")
        return done.stdout

    previous = unpack(tmp_path / "previous")
    assert run(ROOT, "new") == "migrated\nNone [] [] []\n"
    assert run(previous, "old") == "None ['new'] [('new', 1048576)] [b'new']\n"
    # A stopping member keeps the file's newest snapshots beside its own.
    assert run(ROOT, "again") == (
        "None ['new', 'old'] [('new', 1048576), ('old', 1048576)] [b'new', b'old']\n"
    )


KEYS_PROGRAM = """
from trio_gossip_transports import Keyring

Keyring.load("keys", grace=float("inf")).save("saved")
"""


def test_a_key_file_is_whole_after_a_rollback(tmp_path):
    old, endless, leaked, primary = (Key(bytes([number]) * 32) for number in range(4))
    ring = Keyring([old], path=tmp_path / "keys")
    ring.replace([primary, endless, leaked])
    ring.remove(endless, grace=math.inf)
    ring.remove(leaked)

    subprocess.run(
        [sys.executable, "-c", KEYS_PROGRAM],
        cwd=tmp_path,
        env=os.environ | importing_from(unpack(tmp_path / "previous")),
        check=True,
        timeout=2 * PATIENCE,
    )
    saved = Keyring.load(tmp_path / "saved", grace=math.inf)
    assert saved.list() == (primary,)
    assert [saved.find_retired(key.id) for key in (old, endless, leaked)] == [old, endless, None]
    assert (saved.snapshot.former, saved.snapshot.unconfirmed) == ((old.id, leaked.id), (old.id,))
