"""Debian machines and containers on a private network, and the commands of the manual."""

import json
import os
import re
import select
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ENVIRONMENT = ["PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "LANG=C.UTF-8"]
STARTED = time.monotonic()
Shell = Callable[[str], str]


class Failed(Exception):
    pass


def say(text: str) -> None:
    print(f"{time.monotonic() - STARTED:5.0f} s  {text}", flush=True)


def expect(what: str, got: object, expected: object) -> None:
    if got != expected:
        raise Failed(f"{what}: expected {expected!r}, got {got!r}")
    say(f"ok: {what}")


def run(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=900, check=False)
    if done.returncode != 0:
        output = done.stdout[-4000:] + done.stderr[-4000:]
        raise Failed(f"{shlex.join(map(str, command))} exited with {done.returncode}:\n{output}")
    return done.stdout.strip()


def shell(script: str) -> str:
    return run("bash", "-euo", "pipefail", "-c", script)


def until(what: str, condition: Callable[[], object], seconds: float = 60) -> None:
    deadline = time.monotonic() + seconds
    reason = ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except Failed as error:
            reason = str(error)
        time.sleep(0.25)
    raise Failed(f"timed out waiting until {what}. {reason}")


def converse(command: list[str], question: str, answer: str) -> None:
    """Runs a command on a terminal, and answers its question."""
    terminal, device = os.openpty()
    process = subprocess.Popen(command, stdin=device, stdout=device, stderr=device)
    deadline = time.monotonic() + 300
    output = b""
    while process.poll() is None and time.monotonic() < deadline:
        if select.select([terminal], [], [], 0.5)[0]:
            output += os.read(terminal, 65536)
        # Ansible discards what is typed before it listens, so this is repeated until the output goes on.
        elif output.rstrip().endswith(question.encode()) or output.rstrip().endswith(f"\n{answer}".encode()):
            os.write(terminal, f"{answer}\r".encode())
    process.kill()
    os.close(terminal)
    os.close(device)
    if process.wait() != 0 or question.encode() not in output:
        raise Failed(f"{shlex.join(command)} has failed, or not asked:\n{output[-4000:].decode(errors='replace')}")


def commands(page: str, heading: str) -> list[str]:
    """The shell commands of a section and its subsections. A here-document belongs to its command."""
    text = (ROOT / "docs" / page).read_text()
    section = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    script = "".join(re.findall(r"^```sh\n(.*?)^```$", section, re.MULTILINE | re.DOTALL))
    return re.findall(r"[^\n]*<<'EOF'\n.*?\nEOF|(?:[^\n]*\\\n)*[^\n]+", script, re.DOTALL)


def promotions(admin: Shell, group: str = "orders") -> list[str]:
    """The reason for each new primary, the oldest first."""
    changes = sorted(json.loads(admin(f"regent history {group} -o json")), key=lambda change: change["epoch"])
    return [change["reason"] for change in changes if change["epoch"] == change["primary_since_epoch"]]


def own_cgroups() -> list[Path]:
    """This process's directories in the hierarchies that systemd uses."""
    top = Path("/sys/fs/cgroup")
    mounts = {"": top} if (top / "cgroup.procs").exists() else {"": top / "unified", "name=systemd": top / "systemd"}
    entries = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    return [mounts[name] / path.lstrip("/") for _, name, path in entries if name in mounts]


def isolated(test: Callable[[], None]) -> None:
    """Runs a test in a new directory and new namespaces, so that no packet, process or mount leaves it."""
    if os.getpid() == 1:
        shell("mount -t tmpfs tmpfs /run; ip link set lo up; ip link add name switch up type bridge")
        try:
            return test()
        except Failed as error:
            sys.exit(f"FAILED: {error}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    work = Path(tempfile.mkdtemp(prefix="regent-packaging-"))
    unshare = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", sys.executable, "-B"]
    try:
        code = subprocess.call([*unshare, *map(os.path.abspath, sys.argv)], cwd=work)
    finally:
        groups = [parent / work.name for parent in own_cgroups() if (parent / work.name).exists()]
        if groups:
            until("all processes have ended", lambda: run("find", *groups, "-type", "d", "-delete") == "")
    if code != 0:
        sys.exit(f"its files are kept in {work}")
    shutil.rmtree(work)


def connect(name: str, address: str) -> None:
    shell(f"""
        ip netns add {name}
        ip link add name {name} up master switch type veth peer name eth0 netns {name}
        ip -n {name} address add {address}/24 dev eth0
        ip -n {name} link set eth0 up
        ip -n {name} link set lo up
    """)


def overlay(base: Path, name: str) -> Path:
    """A writable copy of a system. Its changes stay in NAME/changes."""
    shell(f"mkdir -p {name}/{{changes,work,root}}")
    run("mount", "-t", "overlay", "-o", f"lowerdir={base},upperdir={name}/changes,workdir={name}/work", name, f"{name}/root")
    return Path(name, "root").absolute()


class Machine:
    """A running systemd-nspawn, on the network that `connect` has made for its name."""

    def __init__(self, name: str, root: Path, *arguments: str) -> None:
        self.name = name
        self.root = root
        self.console = Path(f"{name}.log")
        script = ""
        for parent in own_cgroups():
            group = parent / Path.cwd().name / f"{name}-{time.monotonic_ns()}"
            group.mkdir(parents=True)
            script += f"echo $$ >{shlex.quote(str(group))}/cgroup.procs; "
        script += 'exec systemd-nspawn -q --register=no --keep-unit --link-journal=no --resolv-conf=off --timezone=off "$@"'
        options = ["-D", str(root), "-M", name, f"--network-namespace-path=/run/netns/{name}", *arguments]
        with self.console.open("w") as console:
            self.process = subprocess.Popen(
                ["sh", "-ec", script, "sh", *options], stdin=subprocess.DEVNULL, stdout=console, stderr=console
            )

    def first_process(self) -> str:
        return run("pgrep", "--parent", str(self.process.pid), "--exact", "systemd|regent.*|sleep")

    def enter(self, script: str) -> list[str]:
        prefix = ["nsenter", "--all", "--target", self.first_process(), "env", "-i", *ENVIRONMENT]
        return [*prefix, "bash", "-eo", "pipefail", "-c", f"cd; {script}"]

    def shell(self, script: str) -> str:
        return run(*self.enter(script))
