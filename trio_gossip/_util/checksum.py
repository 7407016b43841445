"""The hash for digests, identifiers and rankings. Never use it to protect or authenticate data.

FIPS 140 does not approve BLAKE2b, so a Python in FIPS mode may offer it only to callers who declare
that it has no part in security. The declaration does not change the result.
"""

import hashlib
from functools import partial
from typing import Final

blake2b: Final = partial(hashlib.blake2b, usedforsecurity=False)
