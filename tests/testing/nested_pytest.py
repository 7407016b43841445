"""Runs of pytest in a sample project, which start in half the usual time.

Each run is a subprocess. An in-process run would unload the modules that it imports, and they
would later be imported a second time.
"""

import os

import pytest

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


def run_pytest(pytester, *options, plugins="trio", timeout=None):
    """Run pytest with our plugin, and with only those others that ``plugins`` names."""
    modules = [PLUGINS[name] for name in plugins.split()]
    for module in modules:
        pytest.importorskip(module, reason="needs the dependency group 'servers'")
    names = ["quick_start", "no:cacheprovider", "trio_gossip.testing.plugin", *modules]
    loaded = [f"-p{name}" for name in names]
    pytester.makepyfile(quick_start=QUICK_START)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        patch.setenv("PYTHONPATH", str(pytester.path), prepend=os.pathsep)
        return pytester.runpytest_subprocess(*loaded, *options, timeout=timeout)
