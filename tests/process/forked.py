"""Processes that are forked from a Python which has already done their imports.

Most of a short program's CPU time goes into its imports. So a fork server runs them once, and each
test's program continues from there in a child. It has its own streams, arguments, variables and
working directory, gets signals, and ends through the interpreter's usual shutdown.

Start a new Python instead if a test is about imports, or about anything else that a child inherits,
such as its user. ``tests/project/forked_program.py`` forks a program into other namespaces.
"""

import atexit
import gc
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from functools import cache
from tempfile import TemporaryFile

PATIENCE = 60
"""Seconds that a process gets to end. No test result depends on this value."""

REQUEST_BYTES_MAX = 1 << 18

_starting = threading.Lock()


class Forked:
    """A process like that of ``python -c``, with pipes as its standard input and output.

    Args:
        imports: The first lines of the program. Programs with the same ones share a server.
        code: The rest of the program.
        arguments: Its command line.
        stderr: The descriptor of its standard error.
        env: Its variables, if they differ from this process's.

    Attributes:
        reports: A socket that becomes readable when the process has ended.
    """

    def __init__(self, imports, code, *arguments, stderr=2, env=None):
        self.returncode = None
        self.reports, their_reports = _message_pair()
        their_stdin, stdin = os.pipe()
        stdout, their_stdout = os.pipe()
        self.stdin = os.fdopen(stdin, "w")
        self.stdout = os.fdopen(stdout)
        request = [code, [*map(os.fspath, arguments)], dict(env or os.environ), os.getcwd()]
        descriptors = [their_reports.fileno(), their_stdin, their_stdout, stderr]
        with _starting:  # so that threads share one server
            server = _server(imports)
        socket.send_fds(server, [json.dumps(request).encode()], descriptors)
        their_reports.close()
        os.close(their_stdin)
        os.close(their_stdout)
        self.pid = self._next_report()

    def _next_report(self):
        report = self.reports.recv(16)
        assert report, "the fork server has failed"
        return int(report)

    def poll(self):
        watch = select.poll()
        watch.register(self.reports, select.POLLIN)
        return self.wait() if watch.poll(0) else None

    def wait(self, timeout=PATIENCE):
        if self.returncode is None:
            self.reports.settimeout(timeout)
            self.returncode = self._next_report()
        return self.returncode

    def send_signal(self, number):
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self):
        self.send_signal(signal.SIGKILL)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        """Kill the process if it is still running, and close the pipes."""
        self.kill()
        self.wait()
        for each in (self.reports, self.stdout, self.stdin):
            each.close()


def run_forked(imports, code, *arguments):
    """Run a program to its end, and return what ``subprocess.run`` would."""
    with (
        TemporaryFile("w+") as errors,
        Forked(imports, code, *arguments, stderr=errors.fileno()) as process,
    ):
        status = process.wait()  # the output must fit into its pipe
        output = process.stdout.read()
        errors.seek(0)
        return subprocess.CompletedProcess(arguments, status, output, errors.read())


def _message_pair():
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    ours.settimeout(PATIENCE)
    return ours, theirs


@cache
def _server(imports):
    """Start a fork server that ends with this process, and return the socket for requests."""
    ours, theirs = _message_pair()
    with theirs:
        server = subprocess.Popen(
            [sys.executable, "-c", f"{imports}\nfrom {__name__} import serve\nexec(serve())"],
            env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
            stdin=theirs,
            stdout=subprocess.DEVNULL,
        )

    @atexit.register
    def stop():
        with ours:
            ours.shutdown(socket.SHUT_WR)
        server.wait()

    return ours


def serve():
    """Fork for each request on standard input. Return only in a child, with its code."""
    gc.freeze()  # otherwise the collections of each child would copy the server's memory
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 4)
            with suppress(ChildProcessError):
                while os.waitpid(-1, os.WNOHANG)[0]:
                    pass
            if not request:
                sys.exit()
            if os.fork() == 0:
                break
            for descriptor in descriptors:
                os.close(descriptor)

    # A process in between reports the program's id and exit code, so that programs can overlap.
    reports, *streams = descriptors
    if program := os.fork():
        try:
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            for stream in streams:
                os.close(stream)
            os.write(reports, b"%d" % program)
            os.write(reports, b"%d" % os.waitstatus_to_exitcode(os.waitpid(program, 0)[1]))
        finally:
            os._exit(0)

    for number, stream in enumerate(streams):
        os.dup2(stream, number)
    for descriptor in descriptors:
        os.close(descriptor)
    code, sys.argv[1:], variables, folder = json.loads(request)
    os.environ.clear()
    os.environ.update(variables)
    os.chdir(folder)
    return code
