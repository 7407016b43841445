"""The programs and snippets that other tests play only in the kit also start on real hosts.

The kit's members take no user's key, so it cannot show that one lacks a key or a cluster name.
"""

import os
import re
import shlex
from base64 import b64encode
from contextlib import ExitStack
from textwrap import indent

import pytest

from tests.compatibility.versions import importing_from
from tests.hosts import hosts
from tests.project.files import ROOT
from tests.project.forked_program import ForkedProgram
from tests.project.pages import DOCS, code_blocks
from trio_gossip import Key, Keyring

pytestmark = [pytest.mark.long, pytest.mark.sockets]

NAMES = "10.0.0.2 web-1 worker-1 a\n10.0.0.3 web-2 worker-2 b\n10.0.0.4 web-3 c\n"
AS_HOST = ["unshare", "--mount", "--uts", "sh", "-c"]
AS_HOST += ['mount --bind hosts /etc/hosts && hostname "$0" && exec "$@"']

REPORT_MEMBERS = """
import asyncio, contextlib, socket, types
import trio, trio_gossip

name = socket.gethostname()
really_open = trio_gossip.open_member

@contextlib.asynccontextmanager
async def open_member(*arguments, **options):
    async with really_open(*arguments, **options) as cluster:
        with cluster.events() as events:
            while len(cluster.members()) < {count}:
                await anext(events)
        print("started", flush=True)
        yield cluster

trio_gossip.open_member = open_member

def serve(app):
    async def main():
        async with app.router.lifespan_context(app):
            await asyncio.Event().wait()
    asyncio.run(main())
"""

PROGRAMS = {
    "word_counter": "trio.run(word_counter.main, name)",
    "box_office": "trio.run(box_office.CarefulOffice(None).run, name)",
    "web_fastapi": "serve(web_fastapi.app)",
    "rolling_deploy.shop": (
        "database = types.SimpleNamespace(reports=[], connect_consumer=contextlib.nullcontext)\n"
        "serve(rolling_deploy.shop.create_app(database, 'v1'))"
    ),
}

SNIPPETS = {
    "../README.md": 1,
    "internals/engine.md": 1,
    "operate/partitions.md": 2,
    "operate/shutdown.md": 1,
    "reference/settings.md": 1,
}
"""The pages with a snippet that opens a member, each with the number of hosts to run it on."""


def start_on_hosts(folder, program, count, **variables):
    """Run a program on each host, and return what each prints once it knows all the others."""
    (folder / "hosts").write_text(NAMES)
    (folder / "program.py").write_text(REPORT_MEMBERS.format(count=count) + program)
    variables = os.environ | variables | importing_from(ROOT)
    with ExitStack() as stack:
        processes = []
        for number, host in enumerate(stack.enter_context(hosts(count)), start=1):
            host.move(f"10.0.0.{number + 1}")
            prefix = [*host.prefix, *AS_HOST, f"web-{number}"]
            process = ForkedProgram("program.py", cwd=folder, env=variables, prefix=prefix)
            processes.append(stack.enter_context(process))
        return [process.stdout.readline() for process in processes]


@pytest.mark.parametrize("module", PROGRAMS)
def test_an_example_forms_a_cluster_of_two_hosts(module, tmp_path):
    if "serve(" in PROGRAMS[module]:
        pytest.importorskip("fastapi")
    program = f"import {module}\n{PROGRAMS[module]}\n"
    key = b64encode(os.urandom(32)).decode()
    assert start_on_hosts(tmp_path, program, 2, TRIO_GOSSIP_KEY=key) == ["started\n"] * 2


@pytest.mark.parametrize(("page", "count"), SNIPPETS.items())
def test_a_snippet_opens_its_member(page, count, tmp_path):
    blocks = code_blocks((DOCS / page).read_text("utf-8"), "python")
    snippet = next(each for each in blocks if "open_member(" in each and "import " not in each)
    opening, _, _ = snippet.partition(" as cluster:\n")
    body = indent(f"{opening}:\n    await trio.sleep_forever()\n", "    ")
    program = f"open_database = contextlib.nullcontext\nasync def main():\n{body}trio.run(main)\n"
    Keyring([Key.generate()]).save(tmp_path / "cluster.keys")
    assert start_on_hosts(tmp_path, program, count) == ["started\n"] * count


BESIDE_AN_AGENT = """
import os, sys

if name == "web-3":
    os.execv(sys.executable, [sys.executable, "-m", "trio_gossip", *{arguments}])

async def main():
    async with trio_gossip.open_member(env=True):
        await trio.sleep_forever()

trio.run(main)
"""


def test_an_agent_with_the_applications_variables_is_its_third_host(tmp_path):
    page = (DOCS / "operate/deploy.md").read_text("utf-8")
    production = (DOCS / "operate/production.md").read_text("utf-8")
    exports = re.findall(r"(?m)^export (TRIO_GOSSIP_(?:CLUSTER|JOIN)=.+)", production)
    variables = dict(each.split("=") for each in shlex.split(" ".join(exports)))
    variables["TRIO_GOSSIP_KEYRING"] = "cluster.keys"
    Keyring([Key.generate()]).save(tmp_path / "cluster.keys")
    (command,) = re.findall(r"(?m)^\$ trio-gossip (agent .+)", page)
    program = BESIDE_AN_AGENT.format(arguments=command.split())
    *workers, _agent = start_on_hosts(tmp_path, program, 3, **variables)
    assert workers == ["started\n"] * 2
