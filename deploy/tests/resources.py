"""Runs the operator against a real Kubernetes control plane, with the rights of its chart. There is no kubelet."""

import base64
import json
import os
import subprocess
from typing import Any

from chart import create_machines, enter_namespace, get, kubectl, start_control_plane
from machines import ROOT, Failed, commands, expect, isolated, run, shell, until

KINDS = "statefulsets,services,secrets,pvc,pdb,endpointslices"
LABEL = "-l=regent.internal/cluster=shop"
HOSTS = [{"region": region, "node": node, "run": ["postgres", "proxy"]} for node, region in enumerate("abc", 1)]
# Each with the key that its condition must name.
MISTAKES: list[tuple[str, dict[str, Any]]] = [
    ("spec.mode", {"mode": "synchronous"}),
    ("spec.hosts", {"hosts": [*HOSTS[:2], {**HOSTS[2], "node": 1}]}),
    ("spec.databases", {"databases": [{"name": "shop", "owner": "nobody"}]}),
    ("spec.agent.postgres.port", {"agent": {"postgres": {"port": 5433}}}),
    ("spec.proxy.pool_sise", {"proxy": {"pool_sise": 5}}),
    ("spec.agent.postgres.probe_timeout_ms", {"agent": {"postgres": {"probe_timeout_ms": "soon"}}}),
    ("spec.backup.s3_secret_file", {"backup": {"s3_secret_file": "/etc/hostname"}}),
    ("spec.storage", {"storage": "1Gi"}),
    ("spec.resources", {"resources": {"postgres": {"requests": {"cpu": "many"}}}}),
    ("spec.group", {"group": "other"}),
    ("spec.hosts.0.region", {"hosts": [{**HOSTS[0], "name": "a", "region": "z"}, *HOSTS[1:]]}),
]


def install(namespace: str) -> "subprocess.Popen[bytes]":
    enter_namespace(namespace)
    shell(commands("kubernetes.md", "Install")[0].replace("deploy/", f"{ROOT}/deploy/").replace("IMAGE", "localhost/regent"))
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "trial"}}
    kubectl(
        "create",
        "--dry-run=server",
        "-f-",
        stdin={**pod, "spec": get("deployments")["regent-operator"]["spec"]["template"]["spec"]},
    )
    shell(f"""
        token=$(kubectl create token regent-operator)
        cp kubeconfig {namespace}.kubeconfig
        kubectl --kubeconfig {namespace}.kubeconfig config set-credentials admin --token "$token"
    """)
    os.mkdir(namespace)
    environment = {**os.environ, "KUBECONFIG": f"{namespace}.kubeconfig", "TMPDIR": os.path.abspath(namespace)}
    return subprocess.Popen(["regent-operator"], env=environment)


def condition(name: str) -> Any:
    resource = get("regentclusters")["shop"]
    found = [one for one in resource.get("status", {}).get("conditions", []) if one["type"] == name]
    if not found or found[0]["observedGeneration"] != resource["metadata"]["generation"]:
        raise Failed(f"there is no present condition {name}")
    return found[0]


def validity() -> Any:
    until("the operator has seen the resource", lambda: condition("Valid")["status"] != "Unknown")
    return condition("Valid")


def contents() -> dict[str, Any]:
    items = json.loads(kubectl("get", "-o=json", KINDS, LABEL))["items"]
    own = [item for item in items if "generateName" not in item["metadata"]]
    return {f"{item['kind']}/{item['metadata']['name']}": item.get("spec", item.get("data")) for item in own}


def secret(name: str) -> dict[str, str]:
    return {key: base64.b64decode(value).decode() for key, value in get("secrets")[name]["data"].items()}


def apply(spec: dict[str, Any]) -> None:
    kubectl("patch", "regentcluster/shop", "--type=json", "-p", json.dumps([{"op": "replace", "path": "/spec", "value": spec}]))


def one_cluster() -> None:
    operator = install("shop")
    manifest = commands("kubernetes.md", "One cluster")[0]
    expect("the manual's file has at most 15 lines", len(manifest.splitlines()) - 2 <= 15, True)
    shell(manifest.replace("IMAGE", "localhost/regent"))
    expect("it is accepted without a warning", (validity()["status"], validity()["message"]), ("True", ""))
    until("nine pods are admitted and scheduled", lambda: len(get("pods", LABEL, "--field-selector=spec.nodeName!=")) == 9)
    machines = {pod["spec"]["nodeName"] for name, pod in get("pods").items() if "postgres" in name}
    expect("each instance has its own machine", len(machines), 3)
    login = secret("shop-role-app")
    expect("the URL", login["url"], f"postgresql://app:{login['password']}@shop.shop.svc:6432/shop?sslmode=require")
    expect("a proxy has no secret of its host's agent", {"replication.password", "ca.key"} & secret("shop-a-proxy").keys(), set())
    until("placed pods may share a machine", lambda: "DoNotSchedule" not in json.dumps(contents()))

    spec, before = get("regentclusters")["shop"]["spec"], contents()
    for key, mistake in MISTAKES:
        apply({**spec, "image": "localhost/other", **mistake})
        expect(f"a wrong {key} is named", validity()["message"].startswith(key) or validity(), True)
        expect("and changes nothing", contents(), before)
    expect("it has made events", "Refused" in kubectl("get", "events"), True)
    apply(spec)
    expect("the correction is accepted", validity()["status"], "True")
    expect("the columns", kubectl("get", "regentclusters").split()[:4], ["NAME", "PRIMARY", "INSTANCES", "HEALTH"])

    kubectl("patch", "service/shop", "-p", json.dumps({"spec": {"selector": {"wrong": "label"}}}))
    until("an edit by hand is undone", lambda: contents() == before)

    account = "--as=system:serviceaccount:shop:regent-operator"
    for denied in ["delete pvc", "get secrets -n default"]:
        expect(f"it cannot {denied}", shell(f"kubectl auth can-i {denied} {account} || true"), "no")
    kubectl("delete", "regentcluster/shop")
    until("its pods are gone", lambda: not get("statefulsets"), 180)
    kept = {name for name in before if name.startswith("PersistentVolumeClaim")} | {"Secret/shop-ca", "Secret/shop-state"}
    until("only the volumes and keys stay", lambda: contents().keys() == kept, 180)
    operator.terminate()
    expect("the operator stops", operator.wait(10), 0)


def site(name: str) -> dict[str, str]:
    """Returns the secrets that all sites must share."""
    operator = install(f"site-{name}")
    create_secret, manifest = commands("kubernetes.md", "Several clusters")[1:]
    shell(manifest.replace("IMAGE", "localhost/regent").replace("SITE", name).replace("POD_NETWORK", "10.0.0.0/8"))
    expect("a site makes no CA of its own", ("shop-ca" in validity()["message"], contents()), (True, {}))
    shell(create_secret)
    until(
        "it runs only its own host",
        lambda: set(get("statefulsets")) == {f"shop-{name}-{one}" for one in ["node", "postgres", "proxy"]},
    )
    expect(
        "another host's name leads to its address", get("endpointslices")["shop-c"]["endpoints"][0]["addresses"], ["198.51.100.3"]
    )
    operator.terminate()
    return {"role": secret("shop-role-app")["password"], "replication": secret(f"shop-{name}-postgres")["replication.password"]}


def test() -> None:
    start_control_plane()
    create_machines()
    one_cluster()
    run("regent", "pki", "init", "shop", "--dir", "shop-ca")
    expect("two sites derive the same passwords", site("a"), site("b"))


isolated(test)
