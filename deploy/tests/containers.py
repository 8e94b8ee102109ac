"""Builds the image, and runs the services of the Compose file from it with the commands of docs/containers.md.

systemd-nspawn takes the place of the container engine. Arguments: the system from get-debian, and a directory of packages.
"""

import json
import shlex
import sys
from pathlib import Path
from typing import Any

from labs import IMAGE, build_image, buildah
from machines import ROOT, Failed, Machine, commands, connect, expect, isolated, overlay, promotions, run, shell, until

DEBIAN, PACKAGES = map(Path, sys.argv[1:])
SOURCES = ROOT / "deploy/container"


def unpacked_image() -> tuple[Path, Any]:
    """Returns the image's files and its configuration."""
    build_image(DEBIAN, PACKAGES)
    config = json.loads(buildah("inspect", IMAGE))["OCIv1"]["config"]
    return Path(buildah("mount", buildah("from", "--pull-never", IMAGE))), config


class Compose:
    def __init__(self) -> None:
        image, self.config = unpacked_image()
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
        options = ["--read-only", "--console=pipe", f"--user={service.get('user', self.user)}"]
        options += [f"--tmpfs={mount}" for mount in service["tmpfs"]]
        options += [f"--setenv={variable}" for variable in self.environment(name)]
        for mount in service["volumes"]:
            source = Path(mount["source"])
            if mount["type"] == "volume":
                source = Path(f"{source}.volume").absolute()
                (self.roots[name] / mount["target"].lstrip("/")).mkdir(parents=True, exist_ok=True)
            options.append(f"--bind{'-ro' if mount.get('read_only') else ''}={source}:{mount['target']}")
        words = [word.replace("$$", "$") for word in command or service["command"] or self.config["Cmd"]]
        self.running[name] = Machine(name, self.roots[name], *options, *words)
        if name == "distribute":
            expect("each host has got its files", self.running[name].process.wait(60), 0)
        else:
            until(f"{name} runs", self.running[name].first_process)

    def exec_in(self, name: str) -> str:
        service = self.services[name]
        enter = ["nsenter", "--all", "-t", self.running[name].first_process(), "-S", self.user, "-G", self.user]
        entrypoint = [word.replace("$$", "$") for word in service["entrypoint"] or []]
        return shlex.join([*enter, "env", "-iC", service.get("working_dir", "/"), *self.environment(name), *entrypoint])

    def follow(self, command: str) -> str:
        if command == "docker compose up -d":
            self.start("distribute")
            for name in self.services.keys() - self.running.keys():
                self.start(name)
            return ""
        for name in self.running.keys() - {"distribute"}:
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
    for name in compose.running.keys() - {"admin", "distribute"}:
        run("kill", "-KILL", compose.running[name].first_process())


def test() -> None:
    compose = Compose()
    compose.start("admin", "sleep", "infinity")
    compose_file(compose)


isolated(test)
