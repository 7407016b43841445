"""A host for the manual's servers, with a network namespace and a ``resolv.conf`` of its own."""

import os
import re
import shlex
import sys
from base64 import b64encode
from contextlib import ExitStack

from tests.project.terminal import Program
from tests.servers.guide import EXAMPLES

KEY = b64encode(os.urandom(32)).decode()

WITH_RESOLVER = ["unshare", "--mount", "sh", "-c"]
WITH_RESOLVER += ['mount --bind resolv.conf /etc/resolv.conf && exec "$@" 2>&1', "sh"]


class ServerHost(ExitStack):
    """A folder with the guide's examples, and the programs that run in it on a ``Host``.

    Args:
        edits: Replacements for the text of the programs that ``save`` writes.

    Attributes:
        variables: The environment of the programs.
    """

    def __init__(self, folder, host, *, seed, name_server, edits=None):
        super().__init__()
        self._folder = folder
        self._host = host
        self.variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "TRIO_GOSSIP_JOIN": seed,
            "TRIO_GOSSIP_KEY": KEY,
        }
        # The guide says so for a cluster of several hosts.
        self._edits = {'bind="127.0.0.1", ': "", **(edits or {})}
        (folder / "resolv.conf").write_text(f"nameserver {name_server}\n")
        for path in EXAMPLES:
            self.save(path.name, path.read_text())

    def save(self, name, text):
        for old, new in self._edits.items():
            text = text.replace(old, new)
        (self._folder / name).write_text(text)

    def start(self, *command):
        isolated = [*self._host.prefix, *WITH_RESOLVER, *command]
        program = Program(isolated, self._folder, self.variables)
        self.callback(program.kill)
        return program

    def python(self, *arguments):
        return self.start(sys.executable, *arguments)

    def serve(self, script, *options):
        """Run a script in a shell, whose process becomes the server on the script's last line."""
        *setup, last = script.strip().splitlines()
        variables, command = re.fullmatch(r"((?:\w+=\S+ )*)(.+)", last).groups()
        setup += [f"export {variable}" for variable in variables.split()]
        server = f"exec {shlex.quote(sys.executable)} -m {command} {shlex.join(options)}"
        return self.start("sh", "-ec", "\n".join([*setup, server]))


def read_until(server, text):
    """Return a server's log through the first line that contains a text."""
    lines = [server.read_line()]
    while text not in lines[-1]:
        assert "Timed out waiting for UP message" not in lines[-1]  # Celery has killed a process
        lines.append(server.read_line())
    return "\n".join(lines)
