"""The switch around each condition. The copy has this file as its ``sitecustomize``.

So the processes that a test starts have the switch too, and remove the same condition.
"""

import builtins
import os

removed = int(os.environ.get("GUARDS_REMOVED", "-1"))
"""The number of the condition that is removed."""

decisive = set()
"""The numbers of the conditions that have had another value than their removal would give."""


def guard(number, replacement, value):
    if bool(value) is replacement:
        return value
    if number == removed:
        return replacement
    decisive.add(number)
    return value


builtins._guard = guard
