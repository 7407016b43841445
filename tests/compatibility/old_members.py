"""Members of released versions, in processes of their own."""

import threading
from contextlib import contextmanager

from tests.compatibility.mixed import PATIENCE, Life, lasting_port


@contextmanager
def old_member(code):
    changed = threading.Condition()
    old = Life("old", 1, lasting_port(), code, changed)

    def wait_until(condition):
        with changed:
            assert changed.wait_for(condition, PATIENCE), old

    try:
        wait_until(lambda: old.is_up)
        yield old, wait_until
    finally:
        old.kill()
