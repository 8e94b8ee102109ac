"""Builds the image, and runs the services of the Compose file from it with the commands of docs/containers.md.
Then runs the pods of the Helm chart.

systemd-nspawn takes the place of the container engine. Arguments: the system from get-debian, and a directory of packages.
"""

import json
import shlex
import sys
import threading
import tomllib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from machines import ROOT, Failed, Machine, commands, connect, expect, isolated, overlay, promotions, run, shell, until
from pods import HELM, Pod, hosts_file, render

DEBIAN, PACKAGES = map(Path, sys.argv[1:])
SOURCES = ROOT / "deploy/container"
CACHE = "10.0.0.254"
EDGE = f"""
dns = {{ zone = "geo.shop.example", name_servers = ["ns1.shop.example"], groups = ["orders"] }}
purge = {{ database = "shop", tables = ["kept"], caches = [{{ kind = "varnish", url = "http://{CACHE}:6081/" }}] }}
hosts = [
    {{ name = "dns-b", address = "dns-b", region = "b", run = ["dns"] }},
    {{ name = "purge-b", address = "purge-b", region = "b", run = ["purge"] }},
"""


def buildah(*arguments: str | Path) -> str:
    return run("buildah", "--root", Path("images").absolute(), "--runroot", "/run/images", *arguments)


def build_image() -> tuple[Path, Any]:
    """Returns the image's files and its configuration."""
    base = buildah("from", "scratch")
    root = Path(buildah("mount", base))
    run("cp", "-aT", DEBIAN, root)
    (root / "etc/apt/apt.conf.d/90offline").write_text('Acquire::Retries "0";')
    buildah("commit", "--rm", base, "localhost/debian")
    options = ["--isolation=chroot", "--pull-never", "--dns=none", "--build-arg=BASE=localhost/debian"]
    buildah("build", *options, "-t", "localhost/regent", "-f", SOURCES / "Containerfile", PACKAGES)
    config = json.loads(buildah("inspect", "localhost/regent"))["OCIv1"]["config"]
    return Path(buildah("mount", buildah("from", "--pull-never", "localhost/regent"))), config


class Compose:
    def __init__(self) -> None:
        image, self.config = build_image()
        self.image = image
        model = run("docker-compose", "-f", SOURCES / "compose.yaml", "--profile=admin", "config", "--format=json")
        self.services = json.loads(model)["services"]
        self.user = self.config["User"].partition(":")[0]
        self.running: dict[str, Machine] = {}
        addresses = {name: f"10.0.0.{index}" for index, name in enumerate(self.services, 1)}
        (image / "etc/hosts").write_text("".join(f"{address} {name}\n" for name, address in addresses.items()))
        (image / "etc/resolv.conf").write_text("")
        (image / "etc/regent/cluster.toml").touch()
        self.roots = {name: overlay(image, name) for name in self.services}
        for name, address in addresses.items():
            connect(name, address)
        # A new volume is a copy of the image's directory.
        for volume in json.loads(model)["volumes"]:
            run("cp", "-a", image / "var/lib/regent", f"{volume}.volume")

    def environment(self, name: str) -> list[str]:
        return [*self.config["Env"], *map("=".join, self.services[name].get("environment", {}).items())]

    def start(self, name: str, *command: str) -> None:
        service = self.services[name]
        options = ["--read-only", "--console=pipe", f"--user={self.user}"]
        options += [f"--tmpfs={mount}" for mount in service["tmpfs"]]
        options += [f"--setenv={variable}" for variable in self.environment(name)]
        for mount in service["volumes"]:
            source = Path(mount["source"])
            if mount["type"] == "volume":
                source = Path(f"{source}.volume", mount["volume"].get("subpath", "")).absolute()
            options.append(f"--bind{'-ro' if mount.get('read_only') else ''}={source}:{mount['target']}")
        self.running[name] = Machine(name, self.roots[name], *options, *(command or service["command"] or self.config["Cmd"]))
        until(f"{name} runs", self.running[name].first_process)

    def exec_in(self, name: str) -> str:
        service = self.services[name]
        enter = ["nsenter", "--all", "-t", self.running[name].first_process(), "-S", self.user, "-G", self.user]
        entrypoint = [word.replace("$$", "$") for word in service["entrypoint"] or []]
        return shlex.join([*enter, "env", "-iC", service.get("working_dir", "/"), *self.environment(name), *entrypoint])

    def follow(self, command: str) -> str:
        if command == "docker compose up -d":
            for name in self.services.keys() - self.running.keys():
                self.start(name)
            return ""
        for name in self.running:
            for verb in ["run --rm", "run --rm -T", "exec", "exec -T"]:
                command = command.replace(f"docker compose {verb} {name}", self.exec_in(name))
        if "docker" in command:
            raise Failed(f"this test cannot translate {command}")
        return shell(command)

    def admin(self, command: str) -> str:
        return shell(f"{self.exec_in('admin')} {command}")

    def stop(self, name: str) -> None:
        container = self.running[name]
        run("kill", container.first_process())
        expect(f"{name} exits with 0", container.process.wait(120), 0)
        expect("PostgreSQL has stopped cleanly", Path(f"{name}.volume/postgres/postmaster.pid").exists(), False)
        expect("its log is in the output", "database system is shut down" in container.console.read_text(), True)


class Cache(BaseHTTPRequestHandler):
    def do_PURGE(self) -> None:
        self.send_response_only(200)
        self.send_header("Regent-Purged", "0")
        self.end_headers()


def compose_file(compose: Compose) -> None:
    for command in commands("containers.md", "Docker Compose"):
        compose.follow(command)
    psql = "psql 'postgresql://app:change-me@proxy-a:6432/shop?sslmode=verify-full&sslrootcert=pki/ca.pem' -Atc"
    until("the proxy serves", lambda: compose.admin(f"{psql} 'CREATE TABLE kept AS SELECT 7'"))
    for name in ["db-c", "db-a"]:
        compose.stop(name)
        compose.start(name)
        until(f"{name} runs PostgreSQL", Path(f"{name}.volume/postgres/postmaster.pid").exists)
        compose.admin("regent status --wait 60s")
    expect("stopping the primary is a switchover", promotions(compose.admin)[1:], ["switchover"])
    expect("the row is there", compose.admin(f"{psql} 'TABLE kept'"), "7")
    for name in compose.running.keys() - {"admin"}:
        run("kill", "-KILL", compose.running[name].first_process())


def start_pods(compose: Compose) -> dict[str, Pod]:
    """Those of the chart's cluster file, a name server and a purger."""
    cluster = (HELM / "cluster.toml").read_text().replace("hosts = [\n", EDGE)
    Path("config.volume/pods.toml").write_text(cluster)
    compose.admin("regent init pods.toml --dir shop")
    shell("cp config.volume/shop/admin.env config.volume")
    programs = {
        host["name"]: host.get("run", ["node"])[0].replace("postgres", "agent") for host in tomllib.loads(cluster)["hosts"]
    }
    objects = render({"hosts": [{"name": name, "program": program} for name, program in programs.items()]})
    pods = [
        Pod(item, f"10.0.0.{index}", compose.image, compose.config["Env"], Path("config.volume/shop/hosts"))
        for index, item in enumerate(objects, 100)
        if item["kind"] == "StatefulSet"
    ]
    for root in [compose.roots["admin"], *(pod.root for pod in pods)]:
        (root / "etc/hosts").write_text(hosts_file(objects, pods))
    for pod in pods:
        pod.start()
    return {pod.name: pod for pod in pods}


def chart(compose: Compose) -> None:
    shell(f"ip address add {CACHE}/24 dev switch")
    threading.Thread(target=ThreadingHTTPServer((CACHE, 6081), Cache).serve_forever, daemon=True).start()
    pods = start_pods(compose)
    compose.admin("shop/create-groups")
    compose.admin("regent status --wait 60s")
    for script in ["proxy-role", "database", "purge"]:
        pods["db-a-0"].execute(f"psql -v ON_ERROR_STOP=1 <config.volume/shop/{script}.sql")
    password = Path("config.volume/shop/pki/role.app.password").read_text().strip()

    def query(address: str, sql: str) -> str:
        url = f"postgresql://app:{password}@{address}/shop?sslmode=verify-full&sslrootcert=shop/pki/ca.pem"
        return compose.admin(shlex.join(["psql", url, "-Atc", sql]))

    until("the shared name is verified", lambda: query("proxy.shop.svc:6432", "CREATE TABLE kept (id int PRIMARY KEY)"))
    for pod in pods.values():
        until(f"{pod.name} is ready", pod.is_ready)
    until("causal reads use a standby", lambda: query("proxy-b:6433", "SELECT pg_is_in_recovery()") == "t")
    pods["db-b-0"].execute("psql -c 'SELECT pg_wal_replay_pause()'")
    query("proxy-a:6432", "INSERT INTO kept VALUES (1)")
    expect("a causal read sees a write through another proxy", query("proxy-b:6433", "TABLE kept"), "1")
    pods["db-b-0"].execute("psql -c 'SELECT pg_wal_replay_resume()'")
    compose.admin("regent status --wait 60s")

    machine = [pods[name] for name in ["db-a-0", "node-1-0", "proxy-a-0"]]
    for pod in machine:
        pod.kill()
    until("writes go on without a machine", lambda: query("proxy.shop.svc:6432", "INSERT INTO kept VALUES (2)"))
    for pod in machine:
        pod.start()
    for pod in pods.values():
        until(f"{pod.name} is ready again", pod.is_ready)
    expect("the pods have survived the loss of a machine", query("proxy-a:6432", "SELECT sum(id) FROM kept"), "3")


def test() -> None:
    compose = Compose()
    compose.start("admin", "sleep", "infinity")
    compose_file(compose)
    chart(compose)


isolated(test)
