"""The proxy that ``open_member`` yields on asyncio, which presents itself as a :class:`Cluster`.

It shares its code with the proxy for threads, but behaves as ``Cluster`` is documented and typed.
So ``isinstance``, ``help`` and the tools that follow ``__wrapped__`` all lead to ``Cluster``.
"""

from __future__ import annotations

from functools import update_wrapper
from inspect import getattr_static, iscoroutinefunction
from types import FunctionType, MethodType
from typing import Any

from trio_gossip._api.blocking.expiring import BlockingExpiring
from trio_gossip._api.blocking.proxies import BlockingKeys, ClusterProxy
from trio_gossip._api.cluster import Cluster
from trio_gossip._api.expiring import ExpiringMap
from trio_gossip._api.keys import ClusterKeys
from trio_gossip._util.exports import copy_function


class AsyncioKeys(BlockingKeys):
    """See :class:`ClusterKeys`."""


class AsyncioExpiring(BlockingExpiring):
    """See :class:`ExpiringMap`."""


class AsyncioCluster(ClusterProxy):
    """See :class:`Cluster`."""

    _expiring_proxy = AsyncioExpiring
    _keys_proxy = AsyncioKeys

    @property  # type: ignore[misc]  # read-only
    def __class__(self) -> type:  # pyright: ignore[reportIncompatibleMethodOverride]
        return Cluster


class _AsyncMethod:
    """A method that returns a coroutine, and that frameworks recognize as a coroutine function.

    It is no ``async def``, because it encodes its arguments at the call: a program may pass the
    coroutine to ``create_task`` and then change them. Python 3.11 lacks ``markcoroutinefunction``,
    but :mod:`inspect` accepts any callable with a function's attributes, such as ``AsyncMock``.
    """

    def __init__(self, start: FunctionType, original: Any) -> None:
        update_wrapper(self, original)
        for name in ("__code__", "__defaults__", "__kwdefaults__", "__annotations__"):
            setattr(self, name, getattr(original, name))
        self._start = start

    def __get__(self, proxy: object, owner: type | None = None) -> Any:
        return self if proxy is None else MethodType(self, proxy)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._start(*args, **kwargs)


def _describe_like(public: type, proxy: type) -> None:
    """Give a proxy class and its attributes the descriptions of the public class."""
    proxy.__name__ = public.__name__
    proxy.__doc__ = public.__doc__
    for name in dir(public):
        if name.startswith("_"):
            continue
        own = getattr_static(proxy, name, None)
        original = getattr_static(public, name)
        if isinstance(own, FunctionType):
            copy = copy_function(own)
            update_wrapper(copy, original)
            is_async = iscoroutinefunction(original)
            setattr(proxy, name, _AsyncMethod(copy, original) if is_async else copy)
        elif isinstance(own, property):
            setattr(proxy, name, property(own.fget, doc=original.__doc__))


_describe_like(Cluster, AsyncioCluster)
_describe_like(ClusterKeys, AsyncioKeys)
_describe_like(ExpiringMap, AsyncioExpiring)
