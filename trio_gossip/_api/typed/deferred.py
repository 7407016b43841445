"""The values that pydantic leaves unvalidated: an ``Iterable``, and a row of a SQLModel table."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from trio_gossip._api.typed.shapes import fields_of, is_excluded, is_table


def _is_lazy(value: object) -> bool:
    return isinstance(value, Iterator)


def complete(value: Any, *, validate: bool) -> Any:
    """Turn iterators into lists and load expired rows. With ``validate``, validate the rows.

    A record or dict keeps the list in place of its iterator, which can be read only once.
    """
    kind: Any = value.__class__
    if kind is dict:
        value.update({key: list[Any](each) for key, each in value.items() if _is_lazy(each)})
        return {key: complete(each, validate=validate) for key, each in value.items()}
    if kind in (list, tuple) or _is_lazy(value):
        items = [complete(each, validate=validate) for each in value]
        return tuple(items) if kind is tuple else items
    fields = fields_of(kind)
    if not is_table(kind):
        for name in (name for name, each in fields.items() if not is_excluded(each)):
            old = getattr(value, name, None)
            if (new := complete(old, validate=validate)) is not old and (validate or new != old):
                object.__setattr__(value, name, new)
        return value
    row = {name: getattr(value, name, None) for name in fields}
    if not validate:
        return value
    given = value.model_fields_set & row.keys()
    return kind.model_validate({fields[name].validation_alias or name: row[name] for name in given})
