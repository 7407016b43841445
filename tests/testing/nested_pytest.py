"""Runs of pytest in a sample project, without the time that its imports take.

Each run is a forked process. An in-process run would unload the modules that it imports, and
they would later be imported a second time.
"""

import os

import pytest

from tests.process.forked import Forked

PLUGINS = {
    "trio": "pytest_trio.plugin",
    "asyncio": "pytest_asyncio.plugin",
    "anyio": "anyio.pytest_plugin",
    "timeout": "pytest_timeout",
    "xdist": "xdist.plugin",
    "cov": "pytest_cov.plugin",
}

QUICK_START = """
import atexit, gc, sys

# Nearly all objects of a short run come from its imports, and stay alive.
gc.set_threshold(100_000)
atexit.register(gc.freeze)
# pytest-trio would import it, although no sample project uses it.
sys.modules["hypothesis"] = None
"""
"""A plugin, so that it also reaches the processes that a run starts."""

IMPORTS = f"""{QUICK_START}
import os, pytest, trio_gossip._bootstrap.member, trio_gossip.testing.kit.on_asyncio
"""

MAIN = """
os.dup2(os.open(sys.argv.pop(1), os.O_WRONLY | os.O_CREAT | os.O_TRUNC), 1)
sys.path[1:1] = os.environ["PYTHONPATH"].split(os.pathsep)
sys.exit(pytest.main())
"""
"""The first argument is the file for the output, which would not fit into a pipe."""


def run_pytest(pytester, *options, plugins="trio", timeout=None):
    """Run pytest with our plugin, and with only those others that ``plugins`` names."""
    modules = [PLUGINS[name] for name in plugins.split()]
    for module in modules:
        pytest.importorskip(module, reason="needs the dependency group 'servers'")
    names = ["quick_start", "no:cacheprovider", "trio_gossip.testing.plugin", *modules]
    arguments = [pytester.path / "stdout", f"--basetemp={pytester.path / 'temporary'}"]
    arguments += [f"-p{name}" for name in names]
    pytester.makepyfile(quick_start=QUICK_START)
    folders = filter(None, [str(pytester.path), os.environ.get("PYTHONPATH")])
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": os.pathsep.join(folders)}
    with (
        open(pytester.path / "stderr", "w") as stderr,
        Forked(
            IMPORTS, MAIN, *arguments, *options, stderr=stderr.fileno(), env=os.environ | variables
        ) as process,
    ):
        status = process.wait(timeout)
    output, errors = ((pytester.path / name).read_text() for name in ("stdout", "stderr"))
    print(output, errors)  # for the report of a failed test
    return pytest.RunResult(status, output.splitlines(), errors.splitlines(), duration=0)
