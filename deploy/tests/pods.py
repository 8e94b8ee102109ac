"""Runs the chart's pods from the image. systemd-nspawn takes the place of the kubelet, and /etc/hosts that of Services."""

import http.client
import json
import os
import shlex
from pathlib import Path
from typing import Any

from machines import ROOT, Machine, connect, overlay, run, shell, until

HELM = ROOT / "deploy/helm"


def render(values: object) -> list[Any]:
    manifests = run("helm", "template", HELM / "regent", "--set=image=localhost/regent", "-f-", stdin=json.dumps(values))
    # The label only makes kubectl convert YAML without a server.
    lines = run("kubectl", "label", "--local", "-f-", "test=pods", '-o=jsonpath={@}{"\\n"}', stdin=manifests)
    return [json.loads(line) for line in lines.splitlines()]


def own(path: Path, group: int, mode: int) -> None:
    """With fsGroup, root owns a volume, the group gives access, and directories are setgid."""
    os.chown(path, 0, group)
    path.chmod(mode | 0o2000 if path.is_dir() else mode)


def project(files: Path, volume: Path, group: int, mode: int) -> None:
    """The files of a Secret are behind two links."""
    run("cp", "-r", files, volume / "..1")
    own(volume / "..1", group, 0o755)
    (volume / "..data").symlink_to("..1")
    for file in (volume / "..1").iterdir():
        own(file, group, mode)
        (volume / file.name).symlink_to(f"..data/{file.name}")


class Pod:
    def __init__(self, stateful_set: Any, address: str, image: Path, environment: list[str], secrets: Path) -> None:
        template = stateful_set["spec"]["template"]
        self.name = stateful_set["metadata"]["name"] + "-0"
        self.address = address
        self.labels = template["metadata"]["labels"]
        self.container = template["spec"]["containers"][0]
        self.environment = environment + [f"{entry['name']}={entry['value']}" for entry in self.container.get("env", [])]
        self.root = overlay(image, self.name)
        security = template["spec"]["securityContext"]
        self.user = str(security["runAsUser"])
        connect(self.name, address)
        for setting in security.get("sysctls", []):
            run("ip", "netns", "exec", self.name, "sysctl", f"{setting['name']}={setting['value']}")
        for volume in template["spec"]["volumes"] + [claim["metadata"] for claim in stateful_set["spec"]["volumeClaimTemplates"]]:
            path = Path(self.name, volume["name"])
            path.mkdir()
            if volume.get("emptyDir", {}).get("medium") == "Memory":
                run("mount", "-t", "tmpfs", "tmpfs", path)
            own(path, security["fsGroup"], 0o777 if "emptyDir" in volume else 0o775)
            if secret := volume.get("secret"):
                project(secrets / secret["secretName"] / "etc", path, security["fsGroup"], secret["defaultMode"])

    def start(self) -> None:
        options = ["--read-only", "--console=pipe", "--no-new-privileges=yes", f"--user={self.user}"]
        options += [f"--setenv={variable}" for variable in self.environment]
        for mount in self.container["volumeMounts"]:
            (self.root / mount["mountPath"].lstrip("/")).mkdir(exist_ok=True)
            source = Path(self.name, mount["name"]).absolute()
            options.append(f"--bind{'-ro' if mount.get('readOnly') else ''}={source}:{mount['mountPath']}")
        self.machine = Machine(self.name, self.root, *options, *self.container["command"])
        until(f"{self.name} runs", self.machine.first_process)

    def kill(self) -> None:
        run("kill", "-KILL", self.machine.first_process())
        self.machine.process.wait(60)

    def execute(self, command: str) -> str:
        enter = ["nsenter", "--all", "-t", self.machine.first_process(), "-S", self.user, "-G", self.user]
        return shell(f"{shlex.join([*enter, 'env', '-i', *self.environment])} {command}")

    def is_ready(self) -> bool:
        probe = self.container["readinessProbe"].get("httpGet") or self.container["readinessProbe"]["tcpSocket"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == probe["port"])
        connection = http.client.HTTPConnection(self.address, port, timeout=1)
        try:
            connection.connect()
            if "path" not in probe:
                return True
            connection.request("GET", probe["path"])
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()


def hosts_file(objects: list[Any], pods: list[Pod]) -> str:
    """Each Service's names lead to all pods that it selects."""
    return "".join(
        f"{pod.address} {service['metadata']['name']} {service['metadata']['name']}.shop.svc\n"
        for service in objects
        for pod in pods
        if service["kind"] == "Service" and service["spec"]["selector"].items() <= pod.labels.items()
    )
