"""Helpers that run Go programs as members on loopback, read their logs and query their state."""

from __future__ import annotations

import itertools
import json
import os
import re
import subprocess
import sys
import urllib.request
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import attrs
import pytest
import trio

from tests.project.pages import DOCS
from trio_gossip import Config, Versions
from trio_gossip._model.addresses import Address

PATIENCE = 60
"""Timeout in seconds for every wait. No test result depends on its value."""

SERF = Versions(user_min=2, user_max=5, user=4)
PORT = 17946

needs_serf = pytest.mark.needs("Serf")
needs_alertmanager = pytest.mark.needs("Alertmanager")

_COMPLAINT = re.compile(r"\[(WARN|ERR)|level=(warn|error)")
_hosts = itertools.count(1)


def new_host() -> str:
    """Return a loopback address that no other test or concurrent test run uses."""
    return f"127.{os.getpid() // 250 % 250 + 2}.{os.getpid() % 250 + 1}.{next(_hosts)}"


def config(name: str, **changes: Any) -> Config:
    return Config.lan(name=name, **{"wire": "memberlist", "versions": SERF, **changes})


async def until(condition: Callable[[], object]) -> Any:
    """Poll ``condition`` until it is truthy, since other processes send no notifications."""
    with trio.fail_after(PATIENCE):
        while not (found := await trio.to_thread.run_sync(condition)):
            await trio.sleep(0.1)
    return found


@attrs.define(eq=False)
class Peer:
    """A cluster member that is an external program.

    Attributes:
        log: The program's output so far.
    """

    name: str
    host: str
    process: trio.Process
    log_file: Path

    @property
    def address(self) -> str:
        return str(Address(self.host, PORT))

    @property
    def log(self) -> str:
        return self.log_file.read_text(errors="replace")

    def complaints(self, *allowed: str) -> list[str]:
        """Return the logged warnings and errors, except for those that the test allows.

        Lines from ``agent.ipc`` are also omitted: they concern command-line clients, not members.
        """
        lines = [line for line in self.log.splitlines() if _COMPLAINT.search(line)]
        return [
            line for line in lines if not any(each in line for each in ("agent.ipc:", *allowed))
        ]


class SerfAgent(Peer):
    def ask(self, command: str, *arguments: str) -> str:
        """Run a ``serf`` command, and return its output, which is empty on failure."""
        done = subprocess.run(
            ["serf", command, f"-rpc-addr={self.host}:17373", *arguments],
            capture_output=True,
            text=True,
            check=False,
        )
        return "" if done.returncode else done.stdout

    def members(self) -> dict[str, Any]:
        """Return the result of ``serf members`` by name, or an empty dict if there is no
        response.
        """
        output = self.ask("members", "-format=json")
        return {each["name"]: each for each in json.loads(output or '{"members": []}')["members"]}

    def sees(self, name: str, status: str = "alive") -> bool:
        return self.members().get(name, {}).get("status") == status

    def event(self, name: str, payload: str) -> None:
        self.ask("event", name, payload)


class Alertmanager(Peer):
    def peers(self) -> set[str]:
        """Return the names of the peers that the status API lists."""
        try:
            with urllib.request.urlopen(f"http://{self.host}:19093/api/v2/status") as response:
                return {peer["name"] for peer in json.load(response)["cluster"]["peers"]}
        except OSError:
            return set()

    def silence(self, comment: str = "test") -> str:
        """Add a silence, and return its id."""
        return self.amtool("add", "alertname=Test", f"--comment={comment}", "--author=test").strip()

    def silences(self) -> dict[str, str]:
        """Return the comments of the active silences, with the alert that each one matches."""
        listed = json.loads(self.amtool("query", "--output=json"))
        return {each["comment"]: each["matchers"][0]["value"] for each in listed}

    def amtool(self, *arguments: str) -> str:
        url = f"--alertmanager.url=http://{self.host}:19093"
        return subprocess.check_output(["amtool", "silence", *arguments, url], text=True)


class Example(Peer):
    """A program of the manual."""

    async def prints(self, line: str) -> None:
        await until(lambda: line in self.log.splitlines())


@asynccontextmanager
async def _running(
    kind: type[Peer], name: str, host: str, folder: Path, command: list[str], **options: Any
) -> AsyncGenerator[Any, None]:
    log_file = folder / f"{name}.log"
    with log_file.open("w") as log:
        start = partial(trio.run_process, command, stdout=log, stderr=log, check=False, **options)
        async with trio.open_nursery() as nursery:
            process = await nursery.start(start)
            try:
                yield kind(name, host, process, log_file)
            finally:
                process.kill()


@asynccontextmanager
async def serf(
    name: str, folder: Path, *more: str, join: str = "", key: str = ""
) -> AsyncGenerator[SerfAgent, None]:
    """Start a Serf agent with the extra options ``more``, and wait until it responds."""
    host = new_host()
    options = [f"-node={name}", f"-bind={host}:{PORT}", f"-rpc-addr={host}:17373", "-tag=in=go"]
    options += [f"-join={join}"] if join else []
    options += [f"-encrypt={key}"] if key else []
    command = ["serf", "agent", *options, *more]
    async with _running(SerfAgent, name, host, folder, command) as agent:
        await until(agent.members)
        yield agent


@asynccontextmanager
async def alertmanager(
    name: str, folder: Path, *more: str, join: str = ""
) -> AsyncGenerator[Alertmanager, None]:
    """Start an Alertmanager with the extra options ``more``, and wait until it responds."""
    host = new_host()
    settings = folder / "alertmanager.yml"
    settings.write_text("route: {receiver: nobody}\nreceivers: [{name: nobody}]\n")
    options = [
        f"--config.file={settings}",
        f"--storage.path={folder / name}",
        f"--web.listen-address={host}:19093",
        f"--cluster.listen-address={host}:{PORT}",
        f"--cluster.advertise-address={host}:{PORT}",
    ]
    options += [f"--cluster.peer={join}"] if join else []
    command = ["prometheus-alertmanager", *options, *more]
    async with _running(Alertmanager, name, host, folder, command) as member:
        await until(member.peers)
        yield member


@asynccontextmanager
async def go_counter(
    name: str, folder: Path, *seeds: str, key: str = "", label: str = ""
) -> AsyncGenerator[Example, None]:
    """Start docs/examples/go_counter.go, and wait until it has joined and counted."""
    host = new_host()
    command = ["go_counter", f"-bind={host}:{PORT}", f"-key={key}", f"-label={label}", *seeds]
    async with _running(Example, name, host, folder, command) as member:
        await until(lambda: "starts:" in member.log)
        yield member


@asynccontextmanager
async def python_example(
    name: str, folder: Path, *arguments: str, **variables: str
) -> AsyncGenerator[Example, None]:
    """Start the program ``name`` of docs/examples, with these variables in its environment."""
    host = new_host()
    command = [sys.executable, "-u", str(DOCS / "examples" / name), *arguments]
    environment = {**os.environ, "TRIO_GOSSIP_BIND": f"{host}:{PORT}", **variables}
    async with _running(Example, name, host, folder, command, env=environment) as member:
        yield member
