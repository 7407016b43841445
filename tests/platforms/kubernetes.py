"""A Kubernetes cluster of one node. It has no kube-proxy, and enforces no NetworkPolicy."""

import json
from contextlib import contextmanager

from tests.platforms import images
from tests.platforms.shell import CACHE, HOST, TOKEN, WORK, WrongError, say, sh, start, until

REGISTRY = "registry.test"
PODS = "10.244.0.0/24"
DNS_TTL = 30
KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
"""What the kubelet insists on. It reads them from plain files, and the kernel keeps its own."""


def get(what):
    return json.loads(sh(f"kubectl get -o json {what}"))


@contextmanager
def logs_on_failure():
    """Print the pods and the ends of their logs if a check in the block fails."""
    try:
        yield
    except WrongError:
        logs = "kubectl get pods; kubectl logs -l app --prefix --tail=2000 | grep -v 'GET /'"
        say("note", sh(logs, must=False))
        raise


def start_cluster():
    start_control_plane()
    start_runtime()
    start_kubelet()
    zone = f"kubernetes cluster.local {{\nkubeconfig {WORK}/kubeconfig default\nttl {DNS_TTL}\n}}"
    server = f".:53 {{\nbind {HOST}\n{zone}\ncache {DNS_TTL}\nloadbalance\n}}\n"
    (WORK / "Corefile").write_text(server)
    start("coredns", f"coredns -conf {WORK}/Corefile")


def start_control_plane():
    (WORK / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
    sh(f"openssl genrsa -out {WORK}/accounts.key 2048")
    server = {"server": "https://127.0.0.1:6443", "certificate-authority": "pki/apiserver.crt"}
    settings = {
        "current-context": "default",
        "clusters": [{"name": "default", "cluster": server}],
        "users": [{"name": "default", "user": {"token": TOKEN}}],
        "contexts": [{"name": "default", "context": {"cluster": "default", "user": "default"}}],
    }
    (WORK / "kubeconfig").write_text(json.dumps({"apiVersion": "v1", "kind": "Config"} | settings))
    start("etcd", f"etcd --data-dir {WORK}/etcd --unsafe-no-fsync")
    command = f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir={WORK}/pki \
        --bind-address=127.0.0.1 --advertise-address={HOST} --token-auth-file={WORK}/tokens \
        --service-account-key-file={WORK}/accounts.key --service-account-issuer=https://node \
        --service-account-signing-key-file={WORK}/accounts.key --authorization-mode=RBAC \
        --service-cluster-ip-range=10.96.0.0/24"""
    start("apiserver", command, lambda: sh("kubectl get --raw /readyz") == "ok")
    options = f"--kubeconfig={WORK}/kubeconfig --leader-elect=false --secure-port=0"
    for name in ("controller-manager", "scheduler"):
        start(name, f"kube-{name} {options}")
    until(lambda: get("serviceaccount default"))
    sh("kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted")
    say("note", sh("kube-apiserver --version"))


def start_runtime():
    bridge = {"type": "bridge", "bridge": "pods0", "isDefaultGateway": True}
    bridge["ipam"] = {"type": "host-local", "subnet": PODS}
    (WORK / "cni").mkdir()
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
    (WORK / "cni/pods.conflist").write_text(json.dumps(network))
    (WORK / "containerd.toml").write_text(f"""
        version = 2
        root = "{WORK}/containerd"
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "{REGISTRY}/pause:1"
        restrict_oom_score_adj = true
        disable_apparmor = true
        cni = {{ bin_dir = "{CACHE}/debian/usr/lib/cni", conf_dir = "{WORK}/cni" }}
    """)
    start("containerd", f"containerd --config {WORK}/containerd.toml", lambda: sh("ctr version"))
    sh(f"ctr -n k8s.io images import {images.archive()}")
    for name in ("pause", "my-web", "trio-gossip"):
        tags = f"{REGISTRY}/{name}:{{1,2}}"
        sh(f"ctr -n k8s.io images tag docker.io/library/{name}:latest {tags}")


def start_kubelet():
    for name, value in KERNEL_SETTINGS.items():
        copy = WORK / name.replace("/", ".")
        copy.write_text(f"{value}\n")
        sh(f"mount --bind {copy} /proc/sys/{name}")
    settings = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "address": HOST,
        "cgroupDriver": "cgroupfs",
        "clusterDNS": [HOST],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "failSwapOn": False,
        "failCgroupV1": False,
        "oomScoreAdj": 0,
        "protectKernelDefaults": True,
        "makeIPTablesUtilChains": False,
        "localStorageCapacityIsolation": False,
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {"memory.available": "10Mi"},
    }
    (WORK / "kubelet.json").write_text(json.dumps(settings))
    command = f"""kubelet --config={WORK}/kubelet.json --kubeconfig={WORK}/kubeconfig \
        --root-dir={WORK}/kubelet --node-ip={HOST}"""
    start("kubelet", command, lambda: " Ready" in sh("kubectl get node node"))


def imitate_policy(policy):
    """Drop what pods send to each other, except on the ports that a NetworkPolicy opens to pods."""
    rule = f"iptables -A FORWARD -s {PODS} -d {PODS} -m conntrack"
    sh(f"{rule} --ctdir REPLY -j ACCEPT")
    for each in policy["spec"]["ingress"]:
        if all("podSelector" in source for source in each.get("from", [])):
            for port in each["ports"]:
                span = f"{port['port']}:{port.get('endPort', port['port'])}"
                sh(f"{rule} --ctdir ORIGINAL -p {port['protocol']} --dport {span} -j ACCEPT")
    sh(f"{rule} --ctdir ORIGINAL -j DROP")
