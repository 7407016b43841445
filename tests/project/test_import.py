"""``import trio_gossip`` loads few modules, and provides every exported name."""

from __future__ import annotations

import importlib
import inspect
import os
import subprocess
import sys
from functools import cache

import pytest

import trio_gossip

HEAVY = (
    *("click", "rich", "cryptography", "trio_gossip_transports", "pytest", "hypothesis"),
    *("http", "urllib", "email", "xml", "multiprocessing", "concurrent", "sqlite3", "dns"),
    *("h11", "starlette", "pydantic", "pydantic_core", "msgspec"),
)
"""Modules that opening a cluster must not load. ``asyncio`` is handled separately below."""


@cache
def _loaded(statement: str) -> set[str]:
    """Return the top-level modules that a fresh process has loaded after ``statement``."""
    script = f"import sys\n{statement}\nprint(*sys.modules)"
    # Under coverage a subprocess would import the measured packages before the statement.
    environment = {name: value for name, value in os.environ.items() if "COVERAGE" not in name}
    done = subprocess.run(
        [sys.executable, "-c", script],
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert done.stderr == ""
    return {name.partition(".")[0] for name in done.stdout.split()}


@pytest.mark.long
def test_importing_the_package_loads_no_dependency_or_heavy_module() -> None:
    assert _loaded("import trio_gossip").isdisjoint({*HEAVY, "trio", "asyncio", "attrs", "cbor2"})


@pytest.mark.long
def test_opening_a_cluster_loads_no_command_line_no_cryptography_and_no_transport() -> None:
    statement = "from trio_gossip import open_cluster"
    by_trio = _loaded("import trio, attrs, cbor2")
    assert _loaded(statement).isdisjoint({*HEAVY} - by_trio)
    assert _loaded(statement).isdisjoint({"click", "rich", "cryptography"})
    assert _loaded(statement).isdisjoint({"trio_gossip_transports"})


@pytest.mark.long
def test_declarations_load_no_validation_library_until_a_type_needs_one() -> None:
    loaded = _loaded("from trio_gossip import Call, SharedValue, Topic, open_member")
    assert loaded.isdisjoint({"pydantic", "pydantic_core", "msgspec"})


@pytest.mark.long
def test_opening_a_cluster_loads_no_asyncio_that_trio_does_not_load() -> None:
    assert ("asyncio" in _loaded("from trio_gossip import open_cluster")) <= (
        "asyncio" in _loaded("import trio")
    )


@pytest.mark.long
def test_importing_open_member_loads_no_certificate_or_cryptography_module() -> None:
    """Certificate parsing imports ``email``."""
    loaded = _loaded("from trio_gossip import open_member")
    assert loaded.isdisjoint({"email", "cryptography"})


EACH_ALONE = """
import os, attrs, cryptography.x509, trio
import trio_gossip_transports as it
for name in it.__all__:
    child = os.fork()
    if not child:
        assert getattr(it, name).__name__ == name
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0, name
"""


@pytest.mark.long
def test_each_name_of_the_transports_package_can_be_imported_first() -> None:
    assert "trio_gossip_transports" in _loaded(EACH_ALONE)


@pytest.mark.long
def test_a_star_import_loads_no_cli_dependency_and_no_cryptography() -> None:
    assert _loaded("from trio_gossip import *").isdisjoint({"click", "rich", "cryptography"})


@pytest.mark.parametrize("name", trio_gossip.__all__)
def test_a_public_name_can_be_imported_and_has_a_docstring(name: str) -> None:
    value = getattr(trio_gossip, name)
    if inspect.isclass(value) or inspect.isroutine(value):
        assert inspect.getdoc(value)
        assert value.__doc__
    else:  # a type union has no docstring, so its module documents it below the definition
        home = importlib.import_module(f"trio_gossip.{trio_gossip._HOME[name]}")
        source = inspect.getsource(home)
        assert '"""' in source.partition(f"\n{name}: TypeAlias")[2].partition("\n\n")[0]


def test_the_lazy_import_table_matches_dunder_all_and_is_sorted() -> None:
    table = [name for names in trio_gossip._MODULES.values() for name in names]
    assert sorted(table) == sorted(set(table)) == trio_gossip.__all__
    assert list(trio_gossip._MODULES) == sorted(trio_gossip._MODULES)


def test_each_name_resolves_to_its_module_in_the_lazy_import_table() -> None:
    for module, names in trio_gossip._MODULES.items():
        home = importlib.import_module(f"trio_gossip.{module}")
        for name in names:
            assert getattr(trio_gossip, name) is getattr(home, name)


def test_type_checkers_see_the_same_names() -> None:
    # Type checkers read the imports under TYPE_CHECKING, which never run.
    source = inspect.getsource(trio_gossip)
    block = source.partition("if TYPE_CHECKING:")[2].partition("__all__")[0]
    seen = block.replace("(", " ").replace(")", " ").replace(",", " ").split()
    assert [name for name in trio_gossip.__all__ if seen.count(name) != 1] == []


def test_a_name_that_does_not_exist_is_an_attribute_error_that_names_it() -> None:
    with pytest.raises(AttributeError, match="no attribute 'no_such_name'"):
        trio_gossip.no_such_name  # noqa: B018  # the access is the test
    with pytest.raises(ImportError):
        from trio_gossip import no_such_name  # noqa: F401  # the import is the test


def test_completion_offers_every_public_name() -> None:
    assert {*trio_gossip.__all__} <= {*dir(trio_gossip)}
