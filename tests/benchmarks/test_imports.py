"""Each benchmark script can be changed or removed without breaking another."""

import ast

import pytest

from tests.benchmarks.test_smoke import BENCHMARKS


def imported_scripts(source):
    """Return the benchmark scripts that ``source`` imports."""
    parts = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.alias):
            parts += node.name.split(".")
        elif isinstance(node, ast.ImportFrom) and node.module:
            parts += node.module.split(".")
    return [part for part in parts if part.startswith("bench_")]


@pytest.mark.parametrize(
    ("source", "scripts"),
    [
        ("import bench_calls", ["bench_calls"]),
        ("from bench_calls import divide", ["bench_calls"]),
        ("def main(): from benchmarks import bench_calls", ["bench_calls"]),
        ("from common.harness import spread", []),
    ],
)
def test_only_imports_of_scripts_are_found(source, scripts):
    assert imported_scripts(source) == scripts


@pytest.mark.long
def test_no_benchmark_imports_a_script():
    found = [
        f"{path.relative_to(BENCHMARKS)} imports {script}"
        for path in sorted(BENCHMARKS.rglob("*.py"))
        for script in imported_scripts(path.read_text(encoding="utf-8"))
    ]
    assert not found, f"move the shared code to benchmarks/common/: {found}"
