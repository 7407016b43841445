"""The command that shows expiring maps."""

from __future__ import annotations

from collections.abc import Iterator

import click

from trio_gossip._control.wire import ControlWireError, Tree
from trio_gossip.cli.control.choice import cluster_options
from trio_gossip.cli.control.client import ControlResponse
from trio_gossip.cli.control.notices import warn_if_unready
from trio_gossip.cli.control.output import run, table, warn_of_wildcards


@click.command()
@click.argument("name", required=False, metavar="[MAP]")
@click.argument("prefix", default="")
@cluster_options
def expiring(*, name: str | None, prefix: str, control: str, as_json: bool) -> None:
    """List the expiring maps, or the keys of MAP that begin with PREFIX."""
    warn_of_wildcards("prefix", prefix)
    warn_if_unready(control, as_json)
    if name is None:
        run(control, as_json, ["expiring"], _maps, _map_lines)
    else:
        run(control, as_json, ["expiring", name, prefix], _items, _item_lines)


def _maps(answer: ControlResponse) -> Tree:
    found: Tree = {"maps": [], "fullness": 0.0}
    for row in answer.rows:
        match row:
            case [float(fullness)]:
                found["fullness"] = fullness
            case [str(name), int(keys), int(records), int(size)]:
                found["maps"].append({"map": name, "keys": keys, "records": records, "bytes": size})
            case _:
                raise ControlWireError("invalid row of a map")
    return found


def _items(answer: ControlResponse) -> Tree:
    items: list[Tree] = []
    chunks: list[bytes] = []  # the start of the next key's value
    for row in answer.rows:
        match row:
            case [bytes(chunk)]:
                chunks.append(chunk)
            case [str(owner), str(key), bytes(last_chunk), float(left)]:
                value = b"".join([*chunks, last_chunk])
                chunks.clear()
                items.append({"key": key, "owner": owner, "seconds_left": left, "value": value})
            case _:
                raise ControlWireError("invalid row of a key")
    return {"items": items}


def _map_lines(result: Tree) -> Iterator[str]:
    titles = ("map", "keys", "records", "bytes")
    yield from table(titles, [[str(usage[title]) for title in titles] for usage in result["maps"]])
    yield f"{result['fullness']:.0%} of the limit for all maps is used"


def _item_lines(result: Tree) -> Iterator[str]:
    rows = [
        [item["key"], item["owner"], str(item["seconds_left"]), item["value"]]
        for item in result["items"]
    ]
    return table(("key", "owner", "seconds_left", "value"), rows)
