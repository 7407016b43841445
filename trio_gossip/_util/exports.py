"""Public names for classes that are defined in private modules."""

from __future__ import annotations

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
