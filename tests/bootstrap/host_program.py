"""The parent of the workers of ``test_reloads.py``: it forks one for each line of its input.

A line is JSON, with the worker's network namespace and ``open_member``'s arguments. Workers report
their members and warnings as JSON lines. The previous release runs this too, so it uses only the
API that both have.
"""

import ctypes
import json
import logging
import os
import signal
import sys

import trio

from trio_gossip import open_member


def report(**values):
    os.write(1, json.dumps({"pid": os.getpid(), **values}).encode() + b"\n")


class Reporter(logging.Handler):
    def __init__(self, worker):
        super().__init__(logging.WARNING)
        self.worker = worker

    def emit(self, record):
        report(name=self.worker, warning=record.getMessage())


def enter_namespace(path):
    """Move this process to another host. ``os.setns`` would need Python 3.12."""
    with open(path) as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0) != 0:
            raise OSError(ctypes.get_errno(), f"cannot enter {path}")


async def work(options):
    async with open_member(**options) as cluster:
        with cluster.events() as events:
            while True:
                report(name=options["name"], members=sorted(m.name for m in cluster.members()))
                await anext(events)


signal.signal(signal.SIGCHLD, signal.SIG_IGN)
os.setpgid(0, 0)
for line in sys.stdin:
    if not os.fork():
        namespace, options = json.loads(line)
        logging.getLogger().addHandler(Reporter(options["name"]))
        try:
            enter_namespace(namespace)
            trio.run(work, options)
        except Exception as error:
            report(name=options["name"], error=repr(error))
        finally:
            os._exit(0)
os.killpg(0, signal.SIGKILL)
