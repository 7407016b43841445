"""Public names for classes that are defined in private modules."""

from __future__ import annotations

from functools import update_wrapper
from inspect import getattr_static
from types import FunctionType
from typing import TYPE_CHECKING, ForwardRef, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

ClassT = TypeVar("ClassT", bound=type)


def exported_from(package: str) -> Callable[[ClassT], ClassT]:
    """Return a class decorator that makes ``package`` the module of the class.

    Tracebacks, ``repr`` and pickles then name ``trio_gossip.JoinError``, which stays valid when
    the private module moves. This has to happen where the class is defined, because packages load
    their names lazily and an error can be raised before anybody has imported it.
    """

    def rename(cls: ClassT) -> ClassT:
        # typing.get_type_hints() resolves annotations in cls.__module__, unless they name a module.
        annotations: dict[str, object] = getattr(cls, "__annotations__", {})
        for name, annotation in annotations.items():
            if isinstance(annotation, str):
                annotations[name] = ForwardRef(annotation, module=cls.__module__, is_class=True)
        cls.__module__ = package
        return cls

    return rename


def named_in_errors(name: str) -> Callable[[ClassT], ClassT]:
    """Return a class decorator that makes Python's own errors use a public name for the class.

    A wrong argument is reported under the class that defines the method, which may be a private
    base. So the class gets its own copy of each public method.
    """

    def rename(cls: ClassT) -> ClassT:
        for attribute in dir(cls):
            method = getattr_static(cls, attribute)
            if isinstance(method, FunctionType) and not attribute.startswith("_"):
                own = copy_function(method)
                own.__qualname__ = f"{name}.{attribute}"
                setattr(cls, attribute, own)
        cls.__name__ = name
        return cls

    return rename


def copy_function(function: FunctionType) -> FunctionType:
    """Copy a function. Unlike a wrapper, the copy adds nothing to the cost of a call."""
    copy = FunctionType(
        function.__code__, function.__globals__, None, function.__defaults__, function.__closure__
    )
    copy.__kwdefaults__ = function.__kwdefaults__
    update_wrapper(copy, function)
    return copy
