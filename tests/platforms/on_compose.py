"""The two Compose files, with the manual's commands."""

import json

from tests.platforms import images
from tests.platforms.shell import RECIPES, TOKEN, WORK, check, expect, read, sh


def containers(compose):
    return sh(f"{compose} ps -q").split()


def inspect(compose, field):
    return sh(f"docker inspect -f '{{{{{field}}}}}' {' '.join(containers(compose))}").split()


def is_healthy(compose):
    return set(inspect(compose, ".State.Health.Status")) == {"healthy"}


def write_secrets(folder):
    key = sh("docker run --rm trio-gossip keygen")
    (folder / ".env").write_text(f"TRIO_GOSSIP_HTTP_TOKEN={TOKEN}\nTRIO_GOSSIP_KEY={key}\n")


def agents(folder):
    compose = f"docker compose -f {folder}/compose.yaml"
    write_secrets(folder)
    sh(f"{compose} up -d --scale c=2")
    members = f"{compose} exec -T a trio-gossip members"
    expect("four agents see each other, with c scaled", lambda: "4 of 4" in sh(members))
    expect("their health checks pass", lambda: is_healthy(compose))
    sh(f"{compose} stop b")
    expect("a stopped agent has left", lambda: "1 left" in sh(members))
    sh(f"{compose} down")


def web(folder):
    compose = f"docker compose -f {folder}/compose.yaml"
    command = f"{compose} exec -T web trio-gossip"
    write_secrets(folder)

    def members():
        return json.loads(read(f"http://{sh(f'{compose} port web 8000')}/members"))

    def scraped():
        found = inspect(compose, "range .NetworkSettings.Networks}}{{.IPAddress}}{{end")
        lines = "".join(read(f"http://{each}:7980/metrics") for each in found).splitlines()
        return [each for each in lines if each.startswith("trio_gossip_member_info{")]

    sh(f"{compose} up -d")
    expect("the published port lists four workers", lambda: len(members()) == 4)
    expect("their health checks pass", lambda: is_healthy(compose))
    sh(f"{command} shared set kept yes")
    sh(f"{compose} up -d --scale web=3")
    expect("scaled up, it lists six", lambda: len(members()) == 6)
    expect("three ports have the metrics of all six", lambda: len(scraped()) == 6)
    sh(f"{compose} down")
    sh(f"{compose} up -d --scale web=1")
    expect("the store outlasts all containers", lambda: sh(f"{command} shared get kept") == "yes")
    (container,) = containers(compose)
    sh(f"docker restart {container}; docker stop {container}")
    code = sh(f"docker inspect -f '{{{{.State.ExitCode}}}}' {container}")
    check("a container that is starting obeys SIGTERM", code in {"0", "143"}, f"exit code {code}")


def play():
    images.start_docker()
    sh(f"docker load -i {images.archive()}; cp -r {RECIPES} {WORK}/deploy")
    agents(WORK / "deploy")
    web(WORK / "deploy" / "web")
