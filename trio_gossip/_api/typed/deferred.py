"""The values that pydantic leaves unvalidated: an ``Iterable``, and a row of a SQLModel table."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from trio_gossip._api.typed.shapes import fields_of, is_table, sent_fields_of


def _is_lazy(value: object) -> bool:
    return isinstance(value, Iterator)


def complete(value: Any, *, validate: bool) -> Any:
    """Turn iterators into lists and load expired rows. With ``validate``, validate the rows.

    A record or dict keeps the list in place of its iterator, which can be read only once.
    """
    kind: Any = value.__class__
    if kind is dict:
        # The program's own dict gets the lists too, or it would be left with spent iterators.
        value.update({key: list[Any](item) for key, item in value.items() if _is_lazy(item)})
        return {key: complete(item, validate=validate) for key, item in value.items()}
    if kind in (list, tuple) or _is_lazy(value):
        items = [complete(item, validate=validate) for item in value]
        return tuple(items) if kind is tuple else items
    if is_table(kind):
        return _complete_row(value, validate=validate)

    for name in sent_fields_of(kind):
        old = getattr(value, name, None)
        new = complete(old, validate=validate)
        # A sender's record belongs to the program, so an equal copy does not replace its field.
        if new is not old and (validate or new != old):
            object.__setattr__(value, name, new)  # the record may be frozen
    return value


def _complete_row(row: Any, *, validate: bool) -> Any:
    """Return a table's row with its columns loaded, or with ``validate`` a validated copy."""
    kind = row.__class__
    fields = fields_of(kind)
    columns = {name: getattr(row, name, None) for name in fields}  # this loads an expired row
    if not validate:
        return row
    given = row.model_fields_set & columns.keys()  # the other fields stay unset
    arguments = {fields[name].validation_alias or name: columns[name] for name in given}
    return kind.model_validate(arguments)
