"""Installs and upgrades the Helm chart at a real Kubernetes control plane. There is no kubelet, so no pod runs.

Optional argument: the chart of 1.0.0, to upgrade from.
"""

import json
import os
import secrets
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

from machines import ROOT, expect, isolated, run, shell, until

CHART = ROOT / "deploy/helm/regent"
HOSTS = {host["address"] for host in tomllib.loads((CHART.parent / "cluster.toml").read_text())["hosts"]}
IMAGE = "--set=image=localhost/regent"


def start_control_plane() -> None:
    token = secrets.token_hex()
    Path("tokens").write_text(f"{token},admin,1,system:masters\n")
    os.environ.update(KUBECONFIG="kubeconfig", HOME=os.getcwd())
    run("openssl", "genrsa", "-out", "accounts.key")
    subprocess.Popen("etcd --data-dir etcd >etcd.log 2>&1", shell=True)
    subprocess.Popen(
        "kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir . --bind-address 127.0.0.1"
        " --advertise-address 192.0.2.1 --token-auth-file tokens --service-account-issuer test"
        " --disable-admission-plugins TaintNodesByCondition --authorization-mode RBAC"
        " --service-account-key-file accounts.key --service-account-signing-key-file accounts.key >api.log 2>&1",
        shell=True,
    )
    shell(f"""
        kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority apiserver.crt
        kubectl config set-credentials admin --token {token}
        kubectl config set-context test --cluster test --user admin --namespace shop
        kubectl config use-context test
    """)
    until("the API server is ready", lambda: shell("kubectl get --raw /readyz"))
    options = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0 --kube-api-qps 500"
    controllers = "statefulset,persistentvolume-binder,endpointslice,disruption,garbagecollector"
    subprocess.Popen(f"kube-controller-manager {options} --controllers {controllers} >controllers.log 2>&1", shell=True)
    subprocess.Popen(f"kube-scheduler {options} >scheduler.log 2>&1", shell=True)


def kubectl(*arguments: str, stdin: object = None) -> str:
    return run("kubectl", *arguments, stdin=json.dumps(stdin))


def get(*query: str) -> dict[str, Any]:
    return {item["metadata"]["name"]: item for item in json.loads(kubectl("get", "-o=json", *query))["items"]}


def create(kind: str, items: list[dict[str, Any]]) -> None:
    items = [{"apiVersion": "v1", "kind": kind, **item} for item in items]
    kubectl("create", "-f-", stdin={"apiVersion": "v1", "kind": "List", "items": items})


def create_machines() -> None:
    """Of very different sizes, so that the scheduler has a favorite."""
    for name, cpus in {"large": 1000, "small-1": 8, "small-2": 8}.items():
        capacity = {"cpu": cpus, "memory": f"{cpus * 2}Gi", "pods": 100}
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name}}
        # Even a taint must not make two copies of a program share a machine, if it is only a preference.
        taints = [] if name == "large" else [{"key": "costly", "effect": "PreferNoSchedule"}]
        create("Node", [{"metadata": metadata, "spec": {"taints": taints}, "status": {"capacity": capacity}}])
    volume = {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/nonexistent"}}
    create("PersistentVolume", [{"metadata": {"name": f"volume-{index}"}, "spec": volume} for index in range(24)])


def enter_namespace(name: str) -> None:
    shell(f"""
        kubectl create namespace {name}
        kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted
        kubectl config set-context test --namespace {name}
        kubectl create serviceaccount default
    """)


def create_secrets(hosts: set[str]) -> None:
    create("Secret", [{"metadata": {"name": host}} for host in hosts])


def scheduled(hosts: set[str]) -> dict[str, Any]:
    expect(f"there are {len(hosts)} hosts", set(get("statefulsets")), hosts)
    until("all pods are admitted and scheduled", lambda: len(get("pods", "--field-selector=spec.nodeName!=")) == len(hosts))
    return get("pods")


def report_proxies(**readiness: bool) -> None:
    """Does what a kubelet would after a probe."""
    for index, (region, is_ready) in enumerate(readiness.items(), 1):
        status = {"phase": "Running", "podIP": f"10.0.0.{index}", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        kubectl("patch", "pod", f"proxy-{region}-0", "--subresource=status", "-p", json.dumps({"status": status}))


def behind(service: str) -> list[str]:
    slices = get("endpointslices", f"-l=kubernetes.io/service-name={service}").values()
    return sorted(end["targetRef"]["name"] for item in slices for end in item["endpoints"] or [] if end["conditions"]["ready"])


def evictable_proxies() -> int:
    return int(get("pdb")["shop-proxy"]["status"]["disruptionsAllowed"])


def defaults() -> None:
    enter_namespace("shop")
    create_secrets(HOSTS)
    run("helm", "lint", "--strict", CHART, IMAGE)
    run("helm", "install", "shop", CHART, IMAGE)
    pods = [pod["spec"] for pod in scheduled(HOSTS).values()]
    for program in ["node", "agent", "proxy"]:
        machines = {pod["nodeName"] for pod in pods if pod["containers"][0]["name"] == program}
        expect(f"each {program} has its own machine", len(machines), 3)
    expect("no pod has a limit", [pod for pod in pods if "limits" in pod["containers"][0]["resources"]], [])
    ports = sorted(port["port"] for port in get("services")["proxy"]["spec"]["ports"])
    expect("the Service has the ports of a union too", ports, [6432, 6433, 6434, 6435, 6436])
    report_proxies(a=True, b=True, c=True)
    until("three proxies serve, and one may be evicted", lambda: len(behind("proxy")) == 3 and evictable_proxies() == 1)
    report_proxies(a=False)
    until("two serve, and must stay", lambda: behind("proxy") == ["proxy-b-0", "proxy-c-0"] and evictable_proxies() == 0)
    expect("its peers still reach the third", behind("proxy-a"), ["proxy-a-0"])


def all_values() -> None:
    enter_namespace("all")
    shell("kubectl create priorityclass database --value 1000; kubectl create service clusterip proxy --tcp 80")
    hosts = [{"name": f"{program}-1", "program": program} for program in ["node", "agent", "proxy", "dns", "purge"]]
    Path("values.json").write_text(
        json.dumps({"hosts": hosts, "priorityClassName": "database", "agent": {"sharedMemory": "1Gi"}})
    )
    manifests = run("helm", "template", "--dry-run=server", CHART, IMAGE, "-f=values.json")
    run("kubectl", "create", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f-", stdin=manifests)
    run("helm", "install", "shop", CHART, IMAGE, "-f=values.json")
    agent = scheduled({host["name"] for host in hosts})["agent-1-0"]["spec"]
    expect("the priority applies", agent["priority"], 1000)
    expect("/dev/shm has a size", {"name": "shm", "emptyDir": {"medium": "Memory", "sizeLimit": "1Gi"}} in agent["volumes"], True)
    expect("the user's own Service stays", get("services")["proxy"]["spec"]["ports"][0]["port"], 80)


def identities() -> set[str]:
    return set(kubectl("get", "pods,pvc,services,pdb", "-o=jsonpath={.items[*].metadata.uid}").split())


def upgrade(old_chart: str) -> None:
    enter_namespace("old")
    old_hosts = HOSTS - {"proxy-b", "proxy-c"}
    create_secrets(old_hosts)
    run("helm", "install", "shop", old_chart, IMAGE)
    scheduled(old_hosts)
    before = identities()
    for values in ["--reuse-values", f"-f={old_chart}/values.yaml", "--reset-values"]:
        notes = run("helm", "upgrade", "shop", CHART, values, f"{IMAGE}:next")
        expect(f"an upgrade with {values} adds no pod that cannot start", set(get("statefulsets")), old_hosts)
    expect("it says what is missing", "proxy-b was left out" in notes, True)
    expect("the only proxy blocks no drain", get("pdb")["shop-proxy"]["spec"]["minAvailable"], 0)
    create_secrets(HOSTS - old_hosts)
    run("helm", "upgrade", "shop", CHART)
    scheduled(HOSTS)
    expect("no pod, volume or Service was replaced", before - identities(), set())
    pod = get("statefulsets")["db-a"]["spec"]["template"]["spec"]
    expect("an old host may stay with its volume", pod["topologySpreadConstraints"][0]["whenUnsatisfiable"], "ScheduleAnyway")


def test() -> None:
    start_control_plane()
    create_machines()
    defaults()
    all_values()
    if sys.argv[1:]:
        upgrade(sys.argv[1])


if __name__ == "__main__":
    isolated(test)
