"""The library works where ``hashlib`` refuses unapproved hashes that are used for security."""

import subprocess
import sys

import pytest

PROGRAM = """
import hashlib
from functools import partial

def restricted(constructor, *args, usedforsecurity=True, **options):
    if usedforsecurity:
        raise ValueError("unsupported in FIPS mode")
    return constructor(*args, usedforsecurity=False, **options)

for name in ("blake2b", "blake2s", "md5", "sha1"):
    setattr(hashlib, name, partial(restricted, getattr(hashlib, name)))

import trio
from trio_gossip import Key, Keyring, open_member

async def main():
    keys = [Key.generate()]
    start = partial(open_member, bind="127.0.0.1:0", cluster="shop", leave_linger=0)
    async with start("a", keyring=Keyring(keys)) as a, start("b", keyring=Keyring(keys)) as b:
        await b.join([a.local.address])
        with b.shared.changes("colour") as changes:
            a.shared.set("colour", b"red")
            await anext(changes)

trio.run(main)
"""


@pytest.mark.long
@pytest.mark.sockets
def test_members_with_a_keyring_share_state_in_an_imitated_fips_mode():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=60)
