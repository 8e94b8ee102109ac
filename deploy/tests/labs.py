"""Real Kubernetes clusters on the test's private network, and the image that they run."""

import json
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from machines import ROOT, run, shell

LAB = ROOT / "deploy/tests/kube-lab"
IMAGE = "localhost/regent:1"
# Of the system from get-debian, no container needs these. Each cluster unpacks the image.
UNUSED = "usr/lib/python3* usr/share/doc/* usr/share/locale/* usr/share/man/*/*"


def buildah(*arguments: str | Path) -> str:
    return run("buildah", "--root", Path("images").absolute(), "--runroot", "/run/images", *arguments)


def build_image(debian: Path, packages: Path) -> None:
    base = buildah("from", "scratch")
    root = Path(buildah("mount", base))
    run("cp", "-aT", debian, root)
    shell(f"cd {shlex.quote(str(root))}; rm -rf {UNUSED}")
    (root / "etc/apt/apt.conf.d/90offline").write_text('Acquire::Retries "0";')
    buildah("commit", "--rm", base, "localhost/debian")
    options = ["--isolation=chroot", "--pull-never", "--dns=none", "--build-arg=BASE=localhost/debian"]
    buildah("build", *options, "-t", IMAGE, "-f", ROOT / "deploy/container/Containerfile", packages)
    buildah("push", IMAGE, f"docker-archive:image.tar:{IMAGE}")


class Lab:
    """Cluster N has the address 192.0.2.N, and its load balancer 198.51.100.N. Its namespace `shop` is restricted."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.directory = Path(f"lab-{number}").absolute()
        self.link = f"lab-{number}"

    def start(self) -> None:
        run(LAB, "up", self.directory, str(self.number))
        shell(f"""
            ip link add name {self.link} up master switch type veth peer name eth0 netns {run(LAB, "pid", self.directory)}
            ip address replace 192.0.2.254/24 dev switch
            ip route add 198.51.100.{self.number} via 192.0.2.{self.number}
        """)
        self.shell(f"""
            ip address add 192.0.2.{self.number}/24 dev eth0
            ip link set eth0 up
            for other in 1 2 3; do [[ $other == {self.number} ]] || ip route add 198.51.100.$other via 192.0.2.$other; done
            ip route add 198.51.100.{self.number} dev pods
            iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE
            ctr -n k8s.io images import image.tar
            kubectl create namespace shop
            kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
            kubectl config set-context lab --namespace shop
        """)

    def shell(self, script: str) -> str:
        return run(LAB, "run", self.directory, "bash", "-euo", "pipefail", "-c", script)

    def kubectl(self, *arguments: str) -> str:
        return run(LAB, "run", self.directory, "kubectl", *arguments)

    def get(self, *query: str) -> Any:
        return json.loads(self.kubectl("get", "-o=json", *query))

    def tag(self, image: str, name: str) -> None:
        self.shell(f"ctr -n k8s.io images tag {image} {name}")

    def pods(self, selector: str) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in self.get("pods", "-l", selector)["items"]}


def is_ready(pod: Any) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


@contextmanager
def started(count: int) -> Iterator[list[Lab]]:
    labs = [Lab(number) for number in range(1, count + 1)]
    try:
        for lab in labs:
            lab.start()
        yield labs
    finally:
        for lab in labs:
            if (lab.directory / "cgroups").exists():
                run(LAB, "down", lab.directory)
