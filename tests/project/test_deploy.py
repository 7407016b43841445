"""The files in docs/deploy work with the agent, and with their own tools where installed."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import click
import pytest
import trio
import trio.testing
import yaml
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from tests.cli.certificate_files import write_member
from tests.cli.processes import ANY_PORT, PATIENCE, agent, environment, run
from tests.drivers import driver_of
from tests.project.copies import COPY
from tests.project.files import ROOT, project_files
from trio_gossip import Config, Keyring, open_cluster, open_member
from trio_gossip._runtime.drain import LAST_FLUSH_SHARE
from trio_gossip.cli.agent.agent import PRINTING_SECONDS
from trio_gossip.cli.commands import commands
from trio_gossip.metrics import PREFIX, ClusterCollector
from trio_gossip.services._topics.outages import FailingTopic
from trio_gossip_transports import MemoryNetwork

DOCS = ROOT / "docs"
FILES = DOCS / "deploy"
TOKEN = "TRIO_GOSSIP_HTTP_TOKEN"
SECRET = "0123456789abcdef"
KEY = "MDEyMzQ1Njc4OWFiY2RlZg=="


def text(name: str) -> str:
    return (FILES / name).read_text()


def tool(*command: object, **more: object) -> str:
    """Run a program that must succeed, and return its output."""
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, **more)
    assert done.returncode == 0, done.stderr + done.stdout
    return done.stdout


async def in_thread(function: Any, *arguments: object) -> Any:
    return await trio.to_thread.run_sync(partial(function, *arguments))


def kubernetes() -> dict[str, dict]:
    return {each["kind"]: each for each in yaml.safe_load_all(text("kubernetes.yaml"))}


def pod() -> dict:
    return kubernetes()["StatefulSet"]["spec"]["template"]["spec"]


def variables_of_the_pod(address: str = "10.0.0.7") -> dict[str, str]:
    """Return the environment variables as the container receives them."""
    known = {"metadata.name": "gossip-0", "status.podIP": address, "http-token": SECRET}
    found: dict[str, str] = {}
    for each in pod()["containers"][0]["env"]:
        for source in each.get("valueFrom", {}).values():
            each["value"] = known[source.get("fieldPath") or source["key"]]
        # Kubernetes expands references to variables that were defined earlier.
        found[each["name"]] = re.sub(r"\$\((\w+)\)", lambda it: found[it[1]], each["value"])
    del found["POD_IP"]
    return found


def variables_of_compose(name: str) -> dict[str, str]:
    service = yaml.safe_load(text("compose.yaml"))["services"][name]
    assert service.get("hostname") == (None if name == "c" else name)  # c can be scaled
    variables = service["environment"].items()
    dotenv = {TOKEN: SECRET, "TRIO_GOSSIP_KEY": KEY}
    return {
        each: re.sub(r"\$\{(\w+):.+\}", lambda it: dotenv[it[1]], value)
        for each, value in variables
    }


@pytest.fixture
def secrets(tmp_path: Path) -> Path:
    """Return a directory with the key and certificate files of an agent's host."""
    files = write_member(tmp_path, "a.example")
    for made, name in (
        (files.certificate, "member.pem"),
        (files.key, "member.key"),
        (files.ca, "ca.pem"),
    ):
        Path(made).rename(tmp_path / name)
    assert run("keygen", "--out", tmp_path / "cluster.keys").exit_code == 0
    return tmp_path


def certificates(folder: Path, *names: str) -> None:
    """Run the script with no environment for openssl: LibreSSL's config files cannot use one."""
    (folder / "bin").mkdir(mode=0o700, exist_ok=True)
    program = folder / "bin" / "openssl"
    program.write_text(f'#!/bin/sh\nexec env -i {shutil.which("openssl")} "$@"\n')
    program.chmod(0o700)
    variables = os.environ | {"PATH": f"{program.parent}:{os.environ['PATH']}"}
    tool("sh", FILES / "certificates.sh", *names, cwd=folder, env=variables)


# -- options that the agent accepts --------------------------------------------------------------


def check_agent(monkeypatch, variables: dict[str, str], folder: Path, *options: object) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value.replace("/etc/trio-gossip", str(folder)))
    result = run("agent", *options, "--check-config")
    assert result.exit_code == 0, result.output


@pytest.mark.long
@pytest.mark.parametrize("address", ["10.0.0.7", "fd20::d8a6:5f4e:f5b2:1240"])
def test_the_agent_accepts_the_kubernetes_pod_options(monkeypatch, secrets, address):
    (container,) = pod()["containers"]
    assert container["args"] == ["agent"]
    (mount,) = container["volumeMounts"]
    (volume,) = pod()["volumes"]
    variables = variables_of_the_pod(address)
    (item,) = volume["secret"]["items"]
    assert variables["TRIO_GOSSIP_KEYRING"] == f"{mount['mountPath']}/{item['path']}"
    check_agent(monkeypatch, variables, secrets)


@pytest.mark.long
def test_the_kubernetes_patch_for_tls_watches_the_files_that_it_mounts(monkeypatch, secrets):
    patch = yaml.safe_load(text("tls/agents.yaml"))["spec"]["template"]["spec"]
    (container,) = patch["containers"]
    (mount,) = container["volumeMounts"]
    (volume,) = patch["volumes"]
    from_secret, from_map = volume["projected"]["sources"]
    _, certificate = (each["spec"] for each in yaml.safe_load_all(text("tls/certificate.yaml")))
    assert container["name"] == pod()["containers"][0]["name"]
    assert "subPath" not in mount
    assert from_secret["secret"]["name"] == certificate["secretName"]
    replicas = kubernetes()["StatefulSet"]["spec"]["replicas"]
    assert certificate["dnsNames"] == [f"gossip-{number}" for number in range(replicas)]

    files = write_member(secrets, *certificate["dnsNames"])
    sources = {"tls.crt": files.certificate, "tls.key": files.key, "ca.pem": files.ca}
    items = from_secret["secret"]["items"] + from_map["configMap"]["items"]
    mounted = {f"{mount['mountPath']}/{item['path']}": sources[item["key"]] for item in items}
    added = {each["name"]: mounted.get(each["value"], each["value"]) for each in container["env"]}
    assert added["TRIO_GOSSIP_TLS_WATCH"] == "true"
    check_agent(monkeypatch, variables_of_the_pod() | added, secrets)


@pytest.mark.parametrize("name", ["a", "b", "c"])
def test_the_agent_accepts_the_compose_service_options(monkeypatch, tmp_path, name):
    variables = variables_of_compose(name)
    check_agent(monkeypatch, variables, tmp_path)
    assert f"{name}:7946" in variables["TRIO_GOSSIP_JOIN"].split()


@pytest.mark.long
def test_the_agent_accepts_the_systemd_unit_options(monkeypatch, secrets):
    unit = dict(re.findall(r"^(\w+)=(.+)$", text("trio-gossip.service"), re.MULTILINE))
    _, *start = shlex.split(unit["ExecStart"])
    _, *reload = shlex.split(unit["ExecReload"])
    assert start == ["agent", "--config", "/etc/trio-gossip/agent.toml"]
    settings = text("agent.toml")
    assert reload == ["reload", "--control", tomllib.loads(settings)["control"]]
    assert reload[-1].startswith(f"/run/{unit['RuntimeDirectory']}/")
    (secrets / "agent.toml").write_text(settings.replace("/etc/trio-gossip", str(secrets)))
    check_agent(monkeypatch, {}, secrets, "--config", secrets / "agent.toml")


def test_systemd_keeps_restarting_an_agent_whose_address_comes_late():
    unit = dict(re.findall(r"^(\w+)=(.+)$", text("trio-gossip.service"), re.MULTILINE))
    assert unit["Restart"] == "on-failure"
    # A missing address has the same exit code as an error in the configuration.
    assert not unit.keys() & {"RestartPreventExitStatus", "SuccessExitStatus"}
    # The defaults are those of systemd-system.conf(5).
    starts_max = int(unit.get("StartLimitBurst", 5))
    interval = int(unit.get("StartLimitIntervalSec", 10))
    assert starts_max * int(unit["RestartSec"]) > interval


def documented_commands() -> list[str]:
    """Return the arguments of each trio-gossip command in the pages and in the files."""
    found = []
    for path in (DOCS / "operate/deploy.md", *project_files(FILES)):
        own_text = COPY.sub("", path.read_text())
        lines = own_text.replace("\\\n", " ").splitlines()
        # In the other files, only a comment starts with "#" in the first column.
        prompt = r" *[$#] " if path.suffix == ".md" else r" +[$#] "
        shown = [line for line in lines if re.match(prompt, line)]
        quoted = re.findall(r"`trio-gossip ([^`]+)`", "\n".join(lines))
        found += quoted + [
            line.partition("trio-gossip ")[2]
            for line in shown
            if re.search(r"( |/)trio-gossip [a-z]+( |$)", line)
        ]
    return found


@pytest.mark.long
def test_every_documented_command_line_parses():
    found = documented_commands()
    assert len(found) > 5
    for line in found:
        command: click.Command = commands
        words = shlex.split(line)
        while isinstance(command, click.Group):
            command = command.commands[words.pop(0)]
        if "FILE" not in line and words:
            command.make_context(command.name, words)


# -- consistency between the files ---------------------------------------------------------------


@pytest.mark.long
def test_ports_are_consistent_across_deployment_files():
    ports = {("7946", "TCP"), ("7946", "UDP"), ("7980", "TCP")}
    for name in ("Dockerfile", "program/Dockerfile"):
        shown = re.search(r"^EXPOSE (.+)$", text(name), re.MULTILINE)[1].upper().split()
        assert {tuple(each.split("/")) for each in shown} == ports
    (container,) = pod()["containers"]
    service = kubernetes()["Service"]
    assert {(str(each["containerPort"]), each["protocol"]) for each in container["ports"]} == ports
    assert {(str(each["port"]), each["protocol"]) for each in service["spec"]["ports"]} == ports
    annotations = kubernetes()["StatefulSet"]["spec"]["template"]["metadata"]["annotations"]
    assert set(annotations.values()) == {"7946"}
    settings = tomllib.loads(text("agent.toml"))
    for variables in (variables_of_the_pod(), variables_of_compose("a")):
        assert variables["TRIO_GOSSIP_HTTP"].endswith(":7980")
        joined = variables["TRIO_GOSSIP_JOIN"].split()
        for seed in (*joined, *settings["join"], settings["bind"]):
            assert seed.endswith(":7946")
    (scraped,) = yaml.safe_load(text("prometheus.yaml"))["scrape_configs"]
    ports_by_name = {each["name"]: each["port"] for each in service["spec"]["ports"]}
    (name,) = scraped["dns_sd_configs"][0]["names"]
    assert ports_by_name[name.removeprefix("_").partition("._tcp.")[0]] == 7980
    published = yaml.safe_load(text("compose.yaml"))["services"]["a"]["ports"]
    assert published == ["127.0.0.1:7980:7980"]


def longest_stop(profile):
    config = profile(name="a")
    return config.drain_timeout * (1 + LAST_FLUSH_SHARE) + config.leave_timeout


@pytest.mark.parametrize("profile", [Config.lan, Config.wan, Config.local])
@pytest.mark.parametrize(
    ("name", "setting"),
    [
        ("Dockerfile", "--stop-timeout "),
        ("compose.yaml", "stop_grace_period: "),
        ("kubernetes.yaml", "terminationGracePeriodSeconds: "),
        ("trio-gossip.service", "TimeoutStopSec="),
    ],
)
def test_an_agents_grace_period_covers_its_stop_and_its_last_output(name, setting, profile):
    (seconds,) = re.findall(rf"{setting}(\d+)", text(name))
    assert int(seconds) > longest_stop(profile) + 3 * PRINTING_SECONDS
    assert f"Give an agent {seconds} seconds" in text("../operate/shutdown.md")


@pytest.mark.parametrize("profile", [Config.lan, Config.wan, Config.local])
@pytest.mark.parametrize(
    ("name", "setting"),
    [
        ("program/Dockerfile", "--stop-timeout "),
        ("web/Dockerfile", "--stop-timeout "),
        ("web/compose.yaml", "stop_grace_period: "),
        ("../operate/shutdown.md", "terminationGracePeriodSeconds: "),
        ("../operate/shutdown.md", "TimeoutStopSec="),
        ("../operate/shutdown.md", "--graceful-timeout "),
    ],
)
def test_a_programs_grace_period_covers_its_requests_and_its_stop(name, setting, profile):
    guide = text("../operate/shutdown.md")
    (seconds,) = re.findall(rf"{setting}(\d+)", text(name))
    (requests,) = re.findall(r"--timeout-graceful-shutdown (\d+)", guide)
    assert int(seconds) > int(requests) + longest_stop(profile)
    assert setting + seconds in guide


@pytest.mark.long
def test_names_are_consistent_across_deployment_files():
    service, members = kubernetes()["Service"], kubernetes()["StatefulSet"]
    name = service["metadata"]["name"]
    assert members["spec"]["serviceName"] == name
    assert variables_of_the_pod()["TRIO_GOSSIP_JOIN"] == f"{name}:7946"
    labels = members["spec"]["template"]["metadata"]["labels"]
    assert service["spec"]["selector"] == members["spec"]["selector"]["matchLabels"] == labels
    prometheus = yaml.safe_load(text("prometheus.yaml"))
    assert all((FILES / each).is_file() for each in prometheus["rule_files"])
    (scraped,) = prometheus["scrape_configs"]
    assert scraped["dns_sd_configs"][0]["names"][0].startswith(f"_http._tcp.{name}.")
    jobs = set(re.findall(r'job="(\w+)"', text("alerts.yaml")))
    assert jobs == {scraped["job_name"]}


def probes() -> set[str]:
    """Return the HTTP paths that the recipes' health checks request."""
    (container,) = pod()["containers"]
    paths = {container[f"{name}Probe"]["httpGet"]["path"] for name in ("readiness", "liveness")}
    services = yaml.safe_load(text("compose.yaml"))["services"].values()
    return paths | {
        re.search(r"GET (\S+)", each["healthcheck"]["test"][-1])[1] for each in services
    }


def read(address: str, token: str = "") -> str:
    """Return the body of the response to a GET request."""
    request = Request(address, headers={"Authorization": f"Bearer {token}"} if token else {})
    with urlopen(request, timeout=PATIENCE) as response:
        return response.read().decode()


async def probe_until_passed(address: str) -> str:
    """Return a probe's response. Readiness is retried, because a seed sees a member before that."""
    while True:
        try:
            return await in_thread(read, address)
        except HTTPError as error:
            error.close()
            is_unready = error.code == 503 and "/readyz" in address
            if not is_unready:
                raise


@pytest.mark.long
@pytest.mark.sockets
async def test_the_agent_serves_health_checks_without_a_token(monkeypatch, socket_folder):
    monkeypatch.setenv(TOKEN, SECRET)
    control = str(socket_folder / "a.sock")
    async with agent("a", "--http", "127.0.0.1:0", "--control", control):
        info = await in_thread(run, "info", "--json", "--control", control)
        address = json.loads(info.stdout)["http"]
        assert probes() == {"/livez", "/readyz"}
        for path in probes():
            assert await in_thread(read, address.rstrip("/") + path)


def queries() -> Iterator[tuple[str, str]]:
    """Yield each query of the alerts and the dashboard, with its summary or legend."""
    (group,) = yaml.safe_load(text("alerts.yaml"))["groups"]
    for rule in group["rules"]:
        yield rule["expr"], rule["annotations"]["summary"]
    for panel in json.loads((DOCS / "grafana.json").read_text())["panels"]:
        for target in panel["targets"]:
            yield target["expr"], target["legendFormat"]


def exposed(metrics: str) -> dict[str, dict[str, set[str]]]:
    """Return the values of each label of each metric."""
    found: dict[str, dict[str, set[str]]] = {}
    for family in text_string_to_metric_families(metrics):
        for sample in family.samples:
            labels = found.setdefault(sample.name, {})
            for label, value in sample.labels.items():
                labels.setdefault(label, set()).add(value)
    return found


async def metrics_with_a_failed_member():
    network, registry = MemoryNetwork(), CollectorRegistry()
    async with (
        network.transport("a") as one,
        network.transport("b") as other,
        open_cluster(Config.local(name="a"), one) as a,
    ):
        with suppress(ZeroDivisionError):
            async with open_cluster(Config.local(name="b"), other) as b:
                await b.join([a.local.address])
                await a.wait_member("b")
                raise ZeroDivisionError  # crash without leaving
        await other.aclose()
        await a.wait_member("b", state="failed")
        registry.register(ClusterCollector(a))
        for event in (
            "loop_unresponsive",
            "replica_exchange_failed",
            "state_returned",
            "job_ran_twice",
        ):
            driver_of(a).engine.bump(event)  # an event has no series until it first occurs
        found = exposed(generate_latest(registry).decode())
        names = f"{PREFIX}gone_timestamp_seconds", f"{PREFIX}events_total"
        return {name: found[name] for name in names}


async def metrics_with_jobs():
    registry = CollectorRegistry()
    async with (
        MemoryNetwork().transport("a") as transport,
        open_cluster(Config.local(name="a"), transport) as a,
        trio.open_nursery() as nursery,
    ):
        registry.register(ClusterCollector(a))
        nursery.start_soon(partial(a.run_while_owner, majority_of=3), "waits", trio.sleep_forever)

        nursery.start_soon(a.run_every, "periodic", 0.01, trio.lowlevel.checkpoint)
        while all(each.last_success is None for each in a.jobs()):
            await trio.testing.wait_all_tasks_blocked(0.001)

        async def scrape():
            await trio.testing.wait_all_tasks_blocked()
            return exposed(generate_latest(registry).decode())

        found = await a.run_while_owner("runs", scrape)
        nursery.cancel_scope.cancel()
    return {name: labels for name, labels in found.items() if name.startswith(f"{PREFIX}job_")}


async def metrics_with_failing_topics():
    registry = CollectorRegistry()
    failing = [FailingTopic("news", reason, "b") for reason in ("invalid", "unreachable")]
    async with (
        MemoryNetwork().transport("a") as transport,
        open_cluster(Config.local(name="a"), transport) as a,
    ):
        registry.register(ClusterCollector(a))
        driver_of(a).features.topics.load().failing_topics = lambda: (
            failing
        )  # real ones take half a minute
        found = exposed(generate_latest(registry).decode())
    return {name: labels for name, labels in found.items() if "topic" in labels}


async def metrics_with_a_map_and_a_call():
    registry = CollectorRegistry()
    async with (
        MemoryNetwork().transport("a") as transport,
        open_cluster(Config.local(name="a"), transport) as a,
    ):
        registry.register(ClusterCollector(a))
        a.expiring("sessions", ttl=60)

        @a.answers("echo")
        async def echo(question):
            return question.payload

        await a.ask("a", "echo", b"")
        found = exposed(generate_latest(registry).decode())
    return {name: labels for name, labels in found.items() if labels.keys() & {"map", "call"}}


@pytest.mark.long
@pytest.mark.sockets
async def test_an_agent_exposes_the_metrics_used_by_the_alerts_and_dashboard(
    socket_folder, secrets
):
    control = str(socket_folder / "a.sock")
    options = ["--http", "127.0.0.1:0", "--control", control, "--keyring", "cluster.keys"]
    options += ["--tls-cert", "member.pem", "--tls-key", "member.key", "--tls-ca", "ca.pem"]
    options += ["--quorum", "127.0.0.1"]
    async with agent("a.example", *options, cwd=secrets) as (_, address):
        info = await in_thread(run, "info", "--json", "--control", control)
        host, port = address.split(":")
        with socket.socket(type=socket.SOCK_DGRAM) as stranger:
            stranger.sendto(b"not sealed", (host, int(port)))
        dropped, known = f"{PREFIX}packets_dropped_total", {}
        with trio.fail_after(PATIENCE):
            while dropped not in known:
                known = exposed(await in_thread(read, json.loads(info.stdout)["http"] + "metrics"))
    known |= await metrics_with_a_failed_member() | await metrics_with_jobs()
    known |= await metrics_with_a_map_and_a_call() | await metrics_with_failing_topics()
    for query, shown in queries():
        labels = {"instance", "job"}
        for name, chosen in re.findall(rf"({PREFIX}\w+)(?:{{(.+?)}})?", query):
            labels |= known[name].keys()
            for label, values in re.findall(r'(\w+)[=!~]+"([^$].*?)"', chosen):
                assert set(values.split("|")) <= known[name][label], query
        named = re.findall(r"by \((\w+)\)", query) + re.findall(r"{{(?: \$labels\.)?(\w+)", shown)
        assert labels.issuperset(named), (query, shown)


@pytest.mark.long
@pytest.mark.sockets
async def test_the_health_check_ignores_the_http_proxy(socket_folder):
    control = str(socket_folder / "a.sock")
    kind, program, *rest = yaml.safe_load(text("compose.yaml"))["x-member"]["healthcheck"]["test"]
    assert (kind, program) == ("CMD", "python")
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        proxy = {"http_proxy": f"http://127.0.0.1:{closed_port.getsockname()[1]}", "no_proxy": ""}
        async with agent("a", "--http", "127.0.0.1:0", "--control", control):
            info = await in_thread(run, "info", "--json", "--control", control)
            port = json.loads(info.stdout)["http"].rstrip("/").rpartition(":")[2]
            arguments = [word.replace("7980", port) for word in rest]
            await in_thread(partial(tool, sys.executable, *arguments, env=os.environ | proxy))
            wrong = [sys.executable, *(word.replace("/readyz", "/none") for word in arguments)]
            assert (await trio.run_process(wrong, check=False)).returncode == 1


@pytest.mark.long
@pytest.mark.needs("OpenSSL")
@pytest.mark.sockets
async def test_agents_form_a_cluster_with_certificates_from_the_script(tmp_path):
    certificates(tmp_path, "a.example")
    certificates(tmp_path, "b.example")  # later, by the same CA
    assert not any(path.stat().st_mode & 0o077 for path in tmp_path.iterdir())
    files = [tmp_path / f"{name}.example.pem" for name in "ab"]
    tool("openssl", "verify", "-x509_strict", "-CAfile", tmp_path / "ca.pem", *files)
    options = {
        name: [
            *("--tls-cert", f"{tmp_path}/{name}.pem", "--tls-key", f"{tmp_path}/{name}.key"),
            *("--tls-ca", f"{tmp_path}/ca.pem", "--tls-packets"),
        ]
        for name in ("a.example", "b.example")
    }
    async with (
        agent("a.example", *options["a.example"]) as (a, address),
        agent("b.example", *options["b.example"], "--join", address) as (b, _),
    ):
        await a.member_event("member_joined", "b.example")
        await b.member_event("member_joined", "a.example")


@pytest.mark.long
@pytest.mark.needs("OpenSSL")
@pytest.mark.sockets
def test_the_tls_example_prints_the_documented_output(tmp_path):
    certificates(tmp_path, "a.example", "b.example")
    example = DOCS / "examples" / "encryption_tls.py"
    printed = tool(sys.executable, example, cwd=tmp_path, timeout=PATIENCE)
    assert f"$ python {example.name}\n{printed}" in (DOCS / "operate/encryption.md").read_text()


# -- a user's own program ------------------------------------------------------------------------


def command_of_the_image(folder: Path, recipe: str = "program") -> list[str]:
    """Copy the image's files into ``folder``, and return the container's command."""
    steps = dict(re.findall(r"^([A-Z]+) (.+)$", text(f"{recipe}/Dockerfile"), re.MULTILINE))
    source, target = steps["COPY"].split()
    shutil.copy(FILES / recipe / source, folder / target)
    program, *arguments = json.loads(steps["ENTRYPOINT"])  # the non-JSON form would run a shell
    assert program == "python"
    return [sys.executable, *arguments]


def unused_address() -> str:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{sock.getsockname()[1]}"


@pytest.mark.long
@pytest.mark.sockets
@pytest.mark.parametrize("recipe", ["compose", "kubernetes"])
async def test_the_program_joins_serves_health_checks_and_leaves_on_sigterm(recipe, secrets):
    is_pod = recipe == "kubernetes"
    given = variables_of_the_pod() if is_pod else variables_of_compose("a")
    given = {key: value.replace("/etc/trio-gossip", str(secrets)) for key, value in given.items()}
    name = "gossip-0" if is_pod else socket.gethostname()
    keyring = secrets / "cluster.keys" if is_pod else Keyring([KEY])
    with trio.fail_after(PATIENCE):
        async with open_member("seed", ANY_PORT, keyring=keyring) as seed:
            http = unused_address()
            on_loopback = {
                "TRIO_GOSSIP_BIND": "[127.0.0.1]:0" if is_pod else ANY_PORT,
                "TRIO_GOSSIP_JOIN": str(seed.local.address),
                "TRIO_GOSSIP_HTTP": http,
            }
            assert on_loopback.keys() <= given.keys()
            start = partial(
                trio.run_process,
                command_of_the_image(secrets),
                cwd=secrets,
                env=environment() | given | on_loopback,
                check=False,
            )
            async with trio.open_nursery() as nursery:
                process = await nursery.start(start)
                await seed.wait_member(name)
                for path in probes():
                    assert await probe_until_passed(f"http://{http}{path}")
                assert name in await in_thread(read, f"http://{http}/members", SECRET)
                process.terminate()
                await seed.wait_member(name, state="left")
    assert process.returncode == -signal.SIGTERM


@pytest.mark.long
@pytest.mark.sockets
async def test_each_uvicorn_worker_joins_and_leaves_when_the_server_is_stopped(secrets):
    pytest.importorskip("uvicorn")
    keyring, http = secrets / "cluster.keys", unused_address()
    command = [*command_of_the_image(secrets, "web"), "--port", http.partition(":")[2]]
    with trio.fail_after(PATIENCE):
        async with open_member("seed", ANY_PORT, keyring=keyring) as seed:
            variables = environment() | {
                "TRIO_GOSSIP_BIND": ANY_PORT,
                "TRIO_GOSSIP_JOIN": str(seed.local.address),
                "TRIO_GOSSIP_KEYRING": str(keyring),
                "WEB_CONCURRENCY": "2",
                "UVICORN_TIMEOUT_WORKER_HEALTHCHECK": str(int(PATIENCE)),
            }
            start = partial(trio.run_process, command, cwd=secrets, env=variables, check=False)
            async with trio.open_nursery() as nursery:
                with seed.events() as events:
                    process = await nursery.start(start)
                    while len(seed.members()) < 3:
                        await anext(events)
                workers = {member.name for member in seed.members()} - {"seed"}
                listed = None
                while listed is None:  # a worker joins before it listens
                    with suppress(OSError):
                        listed = json.loads(await in_thread(read, f"http://{http}/members"))
                assert "seed" in listed
                for path in probes():
                    await in_thread(read, f"http://{http}{path}")
                process.terminate()
                for name in workers:
                    await seed.wait_member(name, state="left")


# -- validation with each file's own tool --------------------------------------------------------


@pytest.mark.long
@pytest.mark.needs("systemd")
def test_systemd_accepts_the_unit_file(tmp_path):
    unit = tmp_path / "trio-gossip.service"
    program = "/opt/trio-gossip/bin/trio-gossip"
    assert program in text(unit.name)
    unit.write_text(text(unit.name).replace(program, "/bin/true"))  # the program must exist
    tool("systemd-analyze", "verify", unit)


def test_shell_scripts_have_valid_syntax_and_are_executable():
    for script in project_files(FILES, ".sh"):
        tool("sh", "-n", script)
        assert os.access(script, os.X_OK)
