"""A program in a file, run in a process that is forked after the imports of one version."""

import os
import subprocess
from contextlib import contextmanager

from tests.process.forked import Forked
from tests.project.files import ROOT

IMPORTS = """
import ctypes, os, runpy, sys

sys.path[:0] = folders = {folders!r}
import trio_gossip, trio_gossip_transports

for package, folder in zip([trio_gossip, trio_gossip_transports], folders):
    assert package.__path__ == [os.path.join(folder, package.__name__)], package

import cryptography.hazmat.primitives.ciphers.aead
from trio_gossip import open_cluster, open_member, start_member
from trio_gossip_transports import Keyring, open_socket_transport
"""
"""The previous release runs this too, so it has only public names."""

MAIN = """
for path in {namespaces!r}:
    with open(path) as namespace:
        assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0, path  # in os since Python 3.12
os.chdir({cwd!r})
os.setsid()
sys.stdout.reconfigure(line_buffering=True)
print()
del sys.argv[0]
sys.path.insert(0, os.path.dirname(os.path.abspath(sys.argv[0])))
runpy.run_path(sys.argv[0], run_name="__main__")
"""


class ForkedProgram(Forked):
    """A process like that of ``python PROGRAM ARGUMENTS``, in a process group of its own.

    Args:
        code: A result of ``unpack``, or ``ROOT`` for today's code.
        cwd: The working directory.
        env: The variables, if they differ from this process's. Python's own have no effect.
        prefix: The words before a command that give it other namespaces, as a ``Host`` has them.
    """

    def __init__(self, program, *arguments, code=ROOT, cwd=os.curdir, env=None, prefix=()):
        # Each result of `unpack` links to the same packages, so that one server serves them all.
        folders = [(code / "trio_gossip").resolve().parent, (code / "transports").resolve()]
        imports = IMPORTS.format(folders=[*map(str, folders)])
        with _namespaces_of(prefix, cwd) as namespaces:
            main = MAIN.format(namespaces=namespaces, cwd=os.path.abspath(cwd))
            super().__init__(imports, main, program, *arguments, env=env)
            assert self.stdout.readline() == "\n"  # it has entered its namespaces and its group


@contextmanager
def _namespaces_of(prefix, cwd):
    """Yield the paths of the namespaces that a command prefix leads into."""
    if not prefix:
        yield []
        return
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([*prefix, "sh", "-c", "echo $$; exec cat"], cwd=cwd, **pipes) as keeper:
        pid = int(keeper.stdout.readline())
        paths = {kind: f"/proc/{pid}/ns/{kind}" for kind in ("net", "uts", "mnt")}
        yield [
            it for kind, it in paths.items() if not os.path.samefile(it, f"/proc/self/ns/{kind}")
        ]
