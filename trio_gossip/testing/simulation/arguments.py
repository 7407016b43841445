"""Argument validation for the simulator.

Invalid arguments are rejected immediately with a one-line message. Deep inside a run, they would
cause an obscure error or be silently ignored.
"""

from __future__ import annotations

import math
import reprlib
from typing import TYPE_CHECKING, Final

from trio_gossip._model.addresses import Address
from trio_gossip._model.failures import DialFailure
from trio_gossip._model.keystore import KEY_ID_BYTES
from trio_gossip.services._keys.service import KeyCommand
from trio_gossip.services._keys.wire import KeyOperation

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

CALLS: Final[Mapping[str, tuple[type, ...]]] = {
    "broadcast": (bytes,),
    "send": (str, bytes),
    "update_meta": (bytes,),
    "remember_seeds": (list,),
    "clock_set": (),
    "move": (Address,),
    "abandon": (int,),
    "handle_timeout": (),
    "receive_packet": (bytes, Address),
    "packet_refused": (Address,),
    "exchange_accepted": (int, Address),
    "exchange_opened": (int,),
    "exchange_received": (int, bytes),
    "exchange_delivered": (int,),
    "exchange_writable": (int,),
    "exchange_failed": (int, DialFailure),
}
"""Engine methods that finish immediately, with their argument types."""

COMMANDS: Final[Mapping[str, tuple[type, ...]]] = {
    "join": (Address,),
    "leave": (),
    "ping": (str,),
    "send_reliable": (str, bytes),
}
"""Engine commands that complete later, with their argument types."""

_OPERATIONS: Final = {operation.name.lower(): operation for operation in KeyOperation}

_SHOWN_CHARACTERS: Final = 60


def shown(value: object) -> str:
    """Return a shortened, one-line ``repr`` of a value for an error message. This never fails."""
    try:
        if type(value) is int:
            repr(value)  # reprlib raises only in some versions of Python
        text = " ".join(reprlib.repr(value).split())
    except ValueError:  # Python refuses to format integers with thousands of digits
        return "a very large integer"
    return text if len(text) <= _SHOWN_CHARACTERS else f"{text[:_SHOWN_CHARACTERS]}..."


def is_number(value: object) -> bool:
    """Return whether a value is an int or a float (finite or not), but not a bool.

    An int beyond the range of floats is rejected too, because arithmetic with it would overflow.
    """
    if type(value) is int:
        return abs(value) < 2**1023
    return isinstance(value, float)


def is_finite(value: object) -> bool:
    """Return whether a value is a number that is neither infinite nor NaN."""
    return isinstance(value, (int, float)) and is_number(value) and math.isfinite(value)


def check_seconds(what: str, value: object) -> None:
    """Raise ValueError unless a value is a finite number of seconds, 0 or more."""
    if not (isinstance(value, (int, float)) and is_finite(value) and value >= 0.0):
        raise ValueError(f"{what} must be 0 or more seconds, not {shown(value)}")


def check_rate(rate: object) -> None:
    """Raise ValueError unless a rate moves the clock forward, or is None for no change."""
    if rate is not None and not (isinstance(rate, (int, float)) and is_finite(rate) and rate > 0.0):
        raise ValueError(f"rate must be above 0, not {shown(rate)}")


def check_seed(seed: object) -> None:
    """Raise TypeError unless a seed is an integer. Other types may not format portably."""
    if type(seed) is not int:
        raise TypeError(f"seed must be an integer, not {shown(seed)}")


def directions(pairs: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return link directions as a list, or raise TypeError. A malformed pair would cut nothing."""
    found = list(pairs)
    for pair in found:
        if type(pair) is not tuple or [*map(type, pair)] != [str, str]:
            raise TypeError(
                f'expected a list of directions such as [("a", "b")], not {shown(pair)}'
            )
    return found


def check_call(
    by: str, known: Mapping[str, tuple[type, ...]], call: object, arguments: tuple[object, ...]
) -> None:
    """Check an engine call against ``known``, for the method of the simulation that ``by`` names.

    ``arguments`` excludes the time and the token.

    Raises:
        ValueError: The call is not in the table.
        TypeError: The arguments have the wrong number or types.
    """
    types = known.get(call) if isinstance(call, str) else None
    if types is None:
        raise ValueError(f"{by}() accepts {', '.join(known)}; not {shown(call)}")
    if len(arguments) != len(types):
        wanted = f" ({', '.join(kind.__name__ for kind in types)})" if types else ""
        count = f"{len(types)} argument{'' if len(types) == 1 else 's'}"
        raise TypeError(f"{call} takes {count}{wanted}, not {len(arguments)}")
    for argument, wanted_type in zip(arguments, types, strict=True):
        if not isinstance(argument, wanted_type):
            raise TypeError(f"{call} takes {wanted_type.__name__}, not {shown(argument)}")


def key_command(
    operation: object, secret: bytes, identify: Callable[[bytes], bytes], *, leaked: bool | None
) -> KeyCommand:
    """Build the key service's command for an operation on the cluster's keys.

    Raises:
        ValueError: The operation is unknown, or ``secret`` is not a valid key. The message never
            includes the secret.
    """
    found = _OPERATIONS.get(operation) if isinstance(operation, str) else None
    if found is None:
        raise ValueError(f"keys() accepts {', '.join(_OPERATIONS)}; not {shown(operation)}")
    if found is KeyOperation.LIST:
        return KeyCommand(found)
    if found is KeyOperation.INSTALL:
        identify(secret)
    elif len(secret) != KEY_ID_BYTES:
        secret = identify(secret)
    return KeyCommand(found, secret, leaked=leaked)
