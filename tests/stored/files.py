"""Copies of the samples, and the date at which tests open them."""

import gzip
from pathlib import Path

SAMPLES = Path(__file__).parent / "samples"

WRITTEN = 1_799_145_660
"""A Unix time a few seconds after the stores and the key file were written."""

DAY = 86_400


def copy_sample(name, path):
    """Copy a sample to ``path``, unpacked and for its owner only, and return the path."""
    data = (SAMPLES / name).read_bytes()
    path.write_bytes(gzip.decompress(data) if name.endswith(".gz") else data)
    path.chmod(0o600)
    return path
