"""Iterators that decode responses, messages and changes in the task or thread that reads them."""

# pyright: reportPrivateUsage=false

from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar

import attrs

from trio_gossip._api.typed.declarations import Topic
from trio_gossip._model.errors import AnswerError
from trio_gossip._model.items import key_repr
from trio_gossip._model.topics import Gap
from trio_gossip._runtime.iterator import Closing
from trio_gossip._util.exports import exported_from

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from trio_gossip._api.typed.declarations import Call, SharedValue
    from trio_gossip._model.topics import TopicMessage

Item_co = TypeVar("Item_co", covariant=True)
Value = TypeVar("Value")
Value_co = TypeVar("Value_co", covariant=True)


class Decoding(ABC, Generic[Item_co]):
    """An iterator over the decoded items of another, which is blocking or async as that one is."""

    def __init__(self, inner: Any) -> None:
        self._inner = inner

    @abstractmethod
    def _decode(self, item: Any) -> Item_co | None:
        """Return the item to yield, or None to skip it."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Item_co:
        while (item := self._decode(await anext(self._inner))) is None:
            pass
        return item

    def __iter__(self) -> Self:
        iter(self._inner)  # a blocking iterator notes when a loop begins, for the program's end
        return self

    def __next__(self) -> Item_co:
        while (item := self._decode(next(self._inner))) is None:
            pass
        return item


class _Closing(Decoding[Item_co], Closing):
    def close(self) -> None:
        """End the iteration, and discard the unread items."""
        self._inner.close()


class DecodedReplies(Decoding[tuple[str, Value]]):
    """The responses of ``ask_all``. One for which ``load`` raises AnswerError counts as missing."""

    def __init__(self, replies: Any, load: Callable[[bytes], Value]) -> None:
        super().__init__(replies)
        self._load = load
        self._invalid: dict[str, AnswerError] = {}

    def _decode(self, item: tuple[str, bytes]) -> tuple[str, Value] | None:
        member, payload = item
        try:
            return member, self._load(payload)
        except AnswerError as error:
            # A copy, because the tracebacks of the error and its context refer to this object.
            self._invalid[member] = AnswerError(*error.args)
            return None


@exported_from("trio_gossip")
class TypedReplies(DecodedReplies[Value]):
    """An iterator of member names and responses, from :meth:`Cluster.ask_all` with a `Call`."""

    def __init__(
        self, replies: Any, call: Call[Any, Value], on_unfit: Callable[[str], None]
    ) -> None:
        super().__init__(replies, lambda payload: call._load_response(payload, on_unfit))
        self._call = call

    @property
    def missing(self) -> dict[str, Exception | None]:
        """Return ``Replies.missing`` with declared errors, and responses that did not fit."""
        return {
            name: self._call._as_declared(error) if isinstance(error, AnswerError) else error
            for name, error in self._inner.missing.items()
        } | self._invalid


@exported_from("trio_gossip")
@attrs.frozen
class TypedMessage(Generic[Value_co]):
    """A message on a declared :class:`Topic`.

    Attributes:
        topic: The topic's name, with its variable parts filled in.
        sender: The name of the member that published it.
        value: The decoded message.
    """

    topic: str
    sender: str
    value: Value_co


def names_of(topics: Sequence[object]) -> list[str]:
    """Return the names of declared topics, or an empty list if none is declared."""
    if not any(isinstance(topic, Topic) for topic in topics):
        return []
    return [_declared(topic)._full_name() for topic in topics]


def _declared(topic: Any) -> Topic[Any]:
    kind: Any = Topic
    if not isinstance(topic, kind):
        raise TypeError(f"a subscription to a Topic takes only others of them, not {topic!r}")
    declared: Topic[Any] = topic
    return declared


@exported_from("trio_gossip")
class TypedMessages(_Closing[Item_co], Generic[Value, Item_co]):
    """A subscription to declared topics, which works as :class:`Messages` does.

    A message that does not fit its type becomes a :class:`Gap` whose reason is ``"invalid"``.
    """

    def __init__(
        self, messages: Any, topics: Sequence[Any], report: Callable[[str, Gap], object]
    ) -> None:
        super().__init__(messages)
        self._topics: dict[str, Topic[Any]] = {topic.name: topic for topic in topics}
        self._discarded: set[str] = set()
        """The discarded topics that are still in ``_topics``, to decode their unread messages."""
        self._changing = threading.RLock()
        """Keeps one thread from forgetting a discarded topic that another is adding again."""
        self._report = report

    def add(self, topic: Topic[Value]) -> None:
        """Add a topic; see :meth:`Messages.add`."""
        name = _declared(topic)._full_name()
        with self._changing:
            self._discarded.discard(name)
            self._topics[name] = topic  # first, because another thread may read a message at once
            self._inner.add(name)

    def discard(self, topic: Topic[Value]) -> None:
        """Stop receiving a topic; see :meth:`Messages.discard`."""
        name = _declared(topic)._full_name()
        with self._changing:
            if not self._inner._queue.items:  # no unread message needs those discarded earlier
                while self._discarded:
                    self._topics.pop(self._discarded.pop(), None)
            self._inner.discard(name)
            self._discarded.add(name)

    def _decode(self, item: TopicMessage | Gap) -> Any:
        if isinstance(item, Gap):
            return item
        if (topic := self._topics.get(item.topic)) is None:  # it has been discarded
            return None
        try:
            value = topic._codec.load(item.payload, "a message on the topic", item.topic)
        except ValueError as error:
            gap = Gap(item.sender, "invalid", str(error))
            self._report(item.topic, gap)
            return gap if self._inner._queue.yields_gaps else None
        return TypedMessage(item.topic, item.sender, value)


@exported_from("trio_gossip")
class SharedItem(Generic[Value_co]):
    """A key that a :class:`SharedValue` declares.

    Attributes:
        owner: The member that last wrote the key.
        key: The key, with its variable parts filled in.
    """

    def __init__(self, declared: SharedValue[Any, Any], item: Any) -> None:
        self.owner: str = item.owner
        self.key: str = item.key
        self._declared = declared
        self._data = item.value
        self._map_name: str | None = item._map_name

    def __repr__(self) -> str:
        return f"<SharedItem {key_repr(self.key, self._map_name)}>"

    @property
    def value(self) -> Value_co:
        """Decode the value, which is the default after a deletion.

        Raises:
            ValueError: The value does not fit its type. Other keys can still be read.
        """
        value: Value_co = self._declared._load(self.key, self._data, self._map_name)
        return value


@exported_from("trio_gossip")
class SharedChanges(_Closing[SharedItem[Value_co]]):
    """The changes of the keys that a :class:`SharedValue` declares; see :class:`StateChanges`."""

    def __init__(self, changes: Any, declared: SharedValue[Any, Any]) -> None:
        super().__init__(changes)
        self._declared = declared

    def _decode(self, item: Any) -> SharedItem[Value_co] | None:
        return SharedItem(self._declared, item) if self._declared._matches(item.key) else None
