"""The two Kubernetes manifests. The web recipe is updated under load, and watched by Prometheus."""

import json
import time
from contextlib import contextmanager, nullcontext

from tests.platforms import kubernetes, prometheus
from tests.platforms.journal import Journal
from tests.platforms.kubernetes import PODS, REGISTRY, get
from tests.platforms.shell import (
    HOST,
    PATIENCE,
    RECIPES,
    ROOT,
    TOKEN,
    WORK,
    check,
    expect,
    read,
    sh,
)

COMMAND = "kubectl exec deployment/web -- trio-gossip"


def keygen():
    return sh("ctr -n k8s.io run --rm docker.io/library/my-web:latest keygen trio-gossip keygen")


def set_secret(name, key):
    (WORK / "cluster.keys").write_text(f"{key}\n")
    files = f"--from-file={WORK}/cluster.keys --from-literal=http-token={TOKEN}"
    sh(f"kubectl create secret generic {name} {files} --dry-run=client -o yaml | kubectl apply -f-")


def apply(name, image):
    manifest = (RECIPES / name).read_text().replace(f"REGISTRY/{image}", f"{REGISTRY}/{image}:1")
    sh("kubectl apply --warnings-as-errors -f -", stdin=manifest)


def pods():
    """Return the address of each pod of the web recipe."""
    found = get("pods -l app=web")["items"]
    return {each["metadata"]["name"]: each["status"].get("podIP") for each in found}


def workers(address):
    return json.loads(read(f"http://{address}:8000/members"))


def settle(claim, *, members=6):
    """Wait for the end of a rollout, and return the workers."""
    sh(f"kubectl rollout status --timeout={2 * PATIENCE}s deployment/web")
    expect(claim, lambda: [len(workers(each)) for each in pods().values()] == [members] * 3)
    return workers(next(iter(pods().values())))


def agents(key):
    set_secret("gossip", key)
    apply("kubernetes.yaml", "trio-gossip")
    status = f"kubectl rollout status --timeout={PATIENCE}s statefulset/gossip"
    command = "kubectl exec gossip-0 -- trio-gossip"
    expect("three agents see each other", lambda: "3 of 3" in sh(f"{command} members"))
    sh(f"{status}; {command} shared set kept yes")
    sh(f"kubectl rollout restart statefulset/gossip; {status}")
    check("their state survives a rolling restart", sh(f"{command} shared get kept") == "yes")
    sh("kubectl delete statefulset gossip --cascade=foreground")


def add_workload():
    sh(f"kubectl create configmap workload --from-file=app.py={ROOT}/tests/platforms/workload.py")
    container = {
        "name": "web",
        "env": [{"name": "UVICORN_APP_DIR", "value": "/load"}, {"name": "JOURNAL", "value": HOST}],
        "volumeMounts": [{"name": "load", "mountPath": "/load"}],
    }
    volume = {"name": "load", "configMap": {"name": "workload"}}
    patch = {"spec": {"template": {"spec": {"containers": [container], "volumes": [volume]}}}}
    sh(f"kubectl patch deployment web -p '{json.dumps(patch)}'")
    settle("six workers call, publish and offer jobs")


def rolling_update(journal):
    before = pods()
    sh(f"kubectl set image deployment/web web={REGISTRY}/my-web:2")
    running = settle("a rolling update has ended")
    check("it has replaced every pod", not before.keys() & pods().keys())
    check("the shared key has survived", sh(f"{COMMAND} shared get kept") == "yes")
    journal.judge(running)
    return running


@contextmanager
def late_network(known):
    """Drop the first five seconds of traffic of a pod that the block starts, like a late policy."""
    sh("iptables -N LATE")
    for address in known:
        sh(f"iptables -A LATE -s {address} -d {','.join(known)} -j RETURN")
    sh(f"iptables -A LATE -s {PODS} -d {PODS} -j DROP; iptables -I FORWARD -j LATE")
    yield
    counters = "iptables -L LATE -vxn"
    expect("a new pod has no network", lambda: sh(counters).splitlines()[-1].split()[0] != "0")
    time.sleep(5)
    sh("iptables -D FORWARD -j LATE; iptables -F LATE; iptables -X LATE")


def wrong_key(journal, key, running, *, is_late):
    before, subscribed = pods(), len(journal.of("subscribed"))
    set_secret("web", keygen())
    with late_network(before.values()) if is_late else nullcontext():
        sh("kubectl rollout restart deployment/web")
    expect(
        "both workers of a pod with a wrong key serve",
        lambda: len(journal.of("subscribed")) == subscribed + 2,
    )
    (new,) = pods().keys() - before.keys()
    refusal = '"GET /readyz HTTP/1.1" 503'
    expect("it fails six probes", lambda: sh(f"kubectl logs {new}").count(refusal) >= 6)
    check("the rollout has stopped at that pod", pods().keys() == {*before, new})
    said = sh(f"kubectl exec {new} -- trio-gossip members", must=False)
    check("its members command says why", "REFUSED" in said, said.partition("\n")[0])
    set_secret("web", key)
    sh("kubectl rollout undo deployment/web")
    check("the same workers run", settle("the rollout is undone") == running)
    check("the shared key has survived", sh(f"{COMMAND} shared get kept") == "yes")
    journal.judge(running)


def frozen_and_killed_worker():
    pod, address = next(iter(pods().items()))
    serving = json.loads(read(f"http://{address}:7980/members"))["local"]
    (other,) = (each for each in workers(address) if each.startswith(pod) and each != serving)
    kill = f"kubectl exec {pod} -- sh -c 'kill -%s {other.split('-')[-2]}'"
    sh(kill % "STOP")
    metrics = read(f"http://{address}:7980/metrics")
    sh(kill % "KILL")
    for name, value in ((serving, 1), (other, 0)):
        line = f'trio_gossip_worker_up{{cluster="shop",member="{name}"}} {value}'
        check("with a frozen worker, a scrape has", line in metrics, line)
    expect("the dashboard lists it as failed", lambda: other in failed_since())
    expect("an alert fires", lambda: "GossipMemberFailed" in prometheus.firing("warning"))
    settle("uvicorn has replaced it")
    sh(f"{COMMAND} forget {other}")
    expect("forget clears the alert", lambda: not prometheus.firing(".*"))


def failed_since():
    return prometheus.shown("Failed since", "name")


def partition():
    address = next(iter(pods().values()))
    sh(f"iptables -I FORWARD -s {address} -j DROP; iptables -I FORWARD -d {address} -j DROP")
    expect(
        "in a partition, the dashboard shows a job with two runners",
        lambda: prometheus.shown("Runners of each job", "key")["singleton"] == 2,
    )
    expect("an alert fires", lambda: "GossipSplit" in prometheus.firing("critical"))
    check("no running worker is listed as failed", not failed_since())


def start_web(key):
    set_secret("web", key)
    apply("web/kubernetes.yaml", "my-web")
    kubernetes.imitate_policy(get("networkpolicy web"))
    settle("six workers in three pods see each other")
    sh(f"{COMMAND} shared set kept yes")


def web(key):
    start_web(key)
    prometheus.start_prometheus()
    scraped = "trio_gossip_member_info"
    expect("Prometheus sees all six", lambda: len(prometheus.query(scraped)) == 6)
    journal = Journal()
    add_workload()
    running = rolling_update(journal)
    alerts = prometheus.query('count_over_time(ALERTS{alertstate="firing"}[1h])')
    check("no alert has fired", not alerts, alerts)
    for is_late in (False, True):
        wrong_key(journal, key, running, is_late=is_late)
    frozen_and_killed_worker()
    partition()
    prometheus.check_dashboard()


def play():
    kubernetes.start_cluster()
    key = keygen()
    with kubernetes.logs_on_failure():
        web(key)
        sh("kubectl delete deployment web --cascade=foreground; iptables -F FORWARD")
        agents(key)
