"""Runs the Helm chart under a real kubelet, with the commands of docs/containers.md."""

import json
import threading
import tomllib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from labs import IMAGE, LAB, Lab, is_ready
from machines import ROOT, commands, expect, promotions, until
from writer import DRAINED, Writer

CACHE = "192.0.2.254"
EDGE = f"""
dns = {{ zone = "geo.shop.example", name_servers = ["ns1.shop.example"], groups = ["orders"] }}
purge = {{ database = "shop", tables = ["kept"], caches = [{{ kind = "varnish", url = "http://{CACHE}:6081/" }}] }}
hosts = [
    {{ name = "dns-b", address = "dns-b", region = "b", run = ["dns"] }},
    {{ name = "purge-b", address = "purge-b", region = "b", run = ["purge"] }},
"""
OWN = "app.kubernetes.io/instance=shop"


class Cache(BaseHTTPRequestHandler):
    def do_PURGE(self) -> None:
        self.send_response_only(200)
        self.send_header("Regent-Purged", "0")
        self.end_headers()


def write_files() -> None:
    """The chart's hosts, a name server and a purger. The default requests exceed a small machine."""
    cluster = (ROOT / "deploy/helm/cluster.toml").read_text().replace("hosts = [\n", EDGE)
    Path("cluster.toml").write_text(cluster)
    programs = {
        host["name"]: host.get("run", ["node"])[0].replace("postgres", "agent") for host in tomllib.loads(cluster)["hosts"]
    }
    small = {program: {"resources": {"requests": {"cpu": "50m"}}} for program in programs.values()}
    hosts = [{"name": name, "program": program} for name, program in programs.items()]
    Path("values.yaml").write_text(json.dumps({"hosts": hosts, **small}))


def chart(lab: Lab) -> None:
    threading.Thread(target=ThreadingHTTPServer((CACHE, 6081), Cache).serve_forever, daemon=True).start()
    write_files()
    manual = "\n".join(commands("containers.md", "Helm chart"))
    manual = manual.replace("IMAGE", IMAGE).replace("deploy/helm/cluster.toml", "cluster.toml")
    install, rest = manual.split("while sleep 1", 1)
    forward, rest = f"while sleep 1{rest}".split("\n", 1)
    first_start, upgrade = rest.split("helm upgrade", 1)
    login = "\n".join(first_start.splitlines()[:2])

    def admin(command: str) -> str:
        return lab.shell(f"{login}; {command}")

    lab.shell(install)
    lab.shell(f"({forward}) >forward.log 2>&1 &")
    until("the pods run", lambda: {pod["status"]["phase"] for pod in lab.pods(OWN).values()} == {"Running"}, 120)
    until("a node answers", lambda: admin("regent group list") is not None)
    lab.shell(first_start)
    password = Path("shop/pki/role.app.password").read_text().strip()

    def psql(service: str, port: int) -> list[str]:
        address = lab.get("service", service)["spec"]["clusterIP"]
        url = f"postgresql://app:{password}@proxy.shop.svc:{port}/shop?sslmode=verify-full&sslrootcert=shop/pki/ca.pem"
        return ["psql", f"{url}&hostaddr={address}&connect_timeout=2"]

    def query(service: str, port: int, sql: str) -> str:
        program, url = psql(service, port)
        return lab.shell(f"{program} '{url}' -Atc \"{sql}\"")

    until("the shared name is verified", lambda: query("proxy", 6432, "CREATE TABLE kept (id int PRIMARY KEY)"))
    lab.shell("kubectl exec -i db-a-0 -- psql -v ON_ERROR_STOP=1 <shop/purge.sql")
    until("all pods are ready", lambda: all(map(is_ready, lab.pods(OWN).values())))
    until("causal reads use a standby", lambda: query("proxy-b", 6433, "SELECT pg_is_in_recovery()") == "t")
    lab.shell("kubectl exec db-b-0 -- psql -c 'SELECT pg_wal_replay_pause()'")
    query("proxy-a", 6432, "INSERT INTO kept VALUES (1)")
    expect("a causal read sees a write through another proxy", query("proxy-b", 6433, "TABLE kept"), "1")
    lab.shell("kubectl exec db-b-0 -- psql -c 'SELECT pg_wal_replay_resume()'")
    admin("regent group set orders --mode sync; regent status --wait 60s")

    writer = Writer([str(LAB), "run", str(lab.directory), *psql("proxy", 6432)])
    for pod in lab.get("pods", "db-a-0", "node-1-0")["items"]:
        container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        lab.shell(f"ctr -n k8s.io tasks kill --all --signal KILL {container}")
    writer.goes_on("without the primary and its node")
    until("its pods are back", lambda: all(map(is_ready, lab.pods(OWN).values())) and admin("regent status --wait 5s"), 120)

    lab.tag("localhost/pause:1", "localhost/regent:bad")
    stopped = f"helm upgrade{upgrade}".replace(IMAGE, "localhost/regent:bad").replace("--timeout 5m", "--timeout 15s")
    admin(stopped)
    expect("a broken image stops the upgrade", [name for name, pod in lab.pods(OWN).items() if not is_ready(pod)], ["node-1-0"])
    count = len(promotions(admin))
    before = {pod["metadata"]["uid"] for name, pod in lab.pods(OWN).items() if not name.startswith(("dns", "purge"))}
    admin(f"helm upgrade{upgrade}")
    expect("the upgrade has replaced all pods", before & {pod["metadata"]["uid"] for pod in lab.pods(OWN).values()}, set())
    expect("it has moved the primary once", promotions(admin)[count:], ["switchover"])
    writer.goes_on("through the upgrade", DRAINED)
    writer.finish()
