"""The quorum on Kubernetes: replacing the agents stops nobody, and a cut-off pod stops."""

import json
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from http import HTTPStatus
from urllib.error import HTTPError

from tests.platforms import kubernetes
from tests.platforms.kubernetes import REGISTRY, get
from tests.platforms.on_kubernetes import COMMAND, keygen, pods, settle, start_web, workers
from tests.platforms.shell import RECIPES, check, expect, read, sh

AGENTS = ("gossip-0", "gossip-1", "gossip-2")
WORKERS_PER_POD = 2
POLL_SECONDS = 0.25
LAPSE = "it is not ready until most of them respond"
RECOVERY = "has its quorum again"


def readiness(address):
    """Return the status of a web pod's response to a readiness probe, or the error's text."""
    try:
        read(f"http://{address}:8000/readyz")
    except HTTPError as error:
        return error.code
    except OSError as error:
        return str(error)
    return HTTPStatus.OK.value


def count_logged(text, names):
    return sum(sh(f"kubectl logs {name}").count(text) for name in names)


def poll_readiness(addresses, stopping):
    statuses = Counter()
    while not stopping.wait(POLL_SECONDS):
        statuses.update(map(readiness, addresses))
    return statuses


@contextmanager
def serving_throughout(web_pods):
    """Check that some pods, given by name and address, stay ready while the block runs."""
    earlier_lapses = count_logged(LAPSE, web_pods)
    stopping = threading.Event()
    with ThreadPoolExecutor() as pool:
        polling = pool.submit(poll_readiness, web_pods.values(), stopping)
        try:
            yield
        finally:
            stopping.set()
    statuses = dict(polling.result())
    check(f"{len(web_pods)} pods were always ready", statuses.keys() == {HTTPStatus.OK}, statuses)
    # A request reaches only one worker of its pod, but all of them write to the log.
    lapses = count_logged(LAPSE, web_pods) - earlier_lapses
    check("none of their workers has lost its lease", not lapses, lapses)


def ready_agents():
    """Return the UIDs of the agents' pods that are ready. A replacement has the same name."""
    return {
        pod["metadata"]["uid"]
        for pod in get("pods -l app=gossip")["items"]
        if any(container["ready"] for container in pod["status"].get("containerStatuses", []))
    }


def apply_overlay():
    manifest = sh(f"kubectl kustomize {RECIPES}")
    for image in ("my-web", "trio-gossip"):
        manifest = manifest.replace(f"REGISTRY/{image}", f"{REGISTRY}/{image}:1")
    sh("kubectl apply --warnings-as-errors -f -", stdin=manifest)
    settle("with the overlay, six workers see each other and three agents", members=9)
    expect("the agents are ready", lambda: len(ready_agents()) == len(AGENTS))


def update_agents():
    sh(f"kubectl set image statefulset/gossip agent={REGISTRY}/trio-gossip:2")


def evict_agents():
    """Evict each agent as soon as the disruption budget allows it, as a drain of nodes does."""
    for name in AGENTS:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        command = f"kubectl create --raw /api/v1/namespaces/default/pods/{name}/eviction -f -"
        expect(f"{name} is evicted", partial(sh, command, stdin=json.dumps(eviction)))


def replace_agents(claim, replace):
    old_agents = ready_agents()
    with serving_throughout(pods()):
        replace()
        expect(claim, lambda: len(ready_agents() - old_agents) == len(AGENTS))


def expect_workers_to_log(claim, pod, text, *, after):
    """Run the command ``after``, and wait until each worker of a pod has logged a text."""
    expected = count_logged(text, [pod]) + WORKERS_PER_POD
    sh(after)
    expect(claim, lambda: count_logged(text, [pod]) >= expected)


def is_listed(pod, addresses):
    """Return whether a pod at one of the addresses counts a worker of ``pod`` as a member."""
    return any(worker.startswith(pod) for address in addresses for worker in workers(address))


def cut_off_one_pod():
    others = pods()
    name, address = others.popitem()
    cut = f"iptables -I FORWARD -s {address} -j DROP; iptables -I FORWARD -d {address} -j DROP"
    heal = cut.replace("-I", "-D")
    with serving_throughout(others):
        expect_workers_to_log("a cut-off pod loses its leases", name, LAPSE, after=cut)
        expect("the other pods go on without it", lambda: not is_listed(name, others.values()))
        check("it is not ready", readiness(address) == HTTPStatus.SERVICE_UNAVAILABLE)
        sh(f"kubectl exec {AGENTS[0]} -- trio-gossip shared set missed yes")
        expect_workers_to_log("it regains them when the network heals", name, RECOVERY, after=heal)
        expect("it is ready again", lambda: readiness(address) == HTTPStatus.OK)
        missed = sh(f"kubectl exec {name} -- trio-gossip shared get missed")
        check("it has the write that it missed", missed == "yes")


def play():
    kubernetes.start_cluster()
    with kubernetes.logs_on_failure():
        start_web(keygen())
        apply_overlay()
        replace_agents("an update has replaced every agent", update_agents)
        replace_agents("the evictions have replaced every agent", evict_agents)
        cut_off_one_pod()
        check("the shared key has survived", sh(f"{COMMAND} shared get kept") == "yes")
