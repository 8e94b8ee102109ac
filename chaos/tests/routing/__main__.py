"""Runs regent-dns and regent-purge with dig, Unbound, gdnsd, dnsperf, Varnish and a real cluster, and prints the figures.

It needs root. Its network namespace has only loopback, and its PID namespace ends every process with it.
"""

import argparse
import json
import os
import shutil
import sys
import tempfile
from pathlib import Path

import names
import pages
from lab import figures, run

PARTS = {
    "answers": names.answers,
    "outage": names.outage,
    "gdnsd": names.gdnsd_recipe,
    "speed": names.speed,
    "planned": pages.planned_changes,
    "stale": pages.measure,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="such as target/release")
    parser.add_argument("part", choices=PARTS)
    parser.add_argument("--json", type=lambda name: Path(name).resolve(), help="write the figures to this file as well")
    arguments = parser.parse_args()
    if "ROUTING_IS_ISOLATED" not in os.environ:
        namespaces = ["unshare", "--net", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.environ["ROUTING_IS_ISOLATED"] = "1"
        # As process 1, the shell reaps orphans.
        os.execvp("unshare", [*namespaces, "bash", "-c", '"$@"; exit', "-", sys.executable, "-Bu", *sys.argv])
    assert not run("ip", "address", "show", "up"), "this is not a new network namespace"
    run("ip", "link", "set", "lo", "up")
    for network in ["192.0.2.1/24", "203.0.113.1/24"]:
        run("ip", "address", "add", network, "dev", "lo")
    programs = arguments.programs.resolve()
    directory = Path(tempfile.mkdtemp(prefix="regent-routing-", dir="/tmp"))
    directory.chmod(0o755)
    os.chdir(directory)
    run("mount", "-t", "tmpfs", "tmpfs", "/dev/shm")
    # The user postgres may not be able to enter the build directory.
    for name in ["regent", "regentd", "regent-agent", "regent-dns", "regent-purge", "../gate/regent_gate.so"]:
        shutil.copy(programs / name, directory)
    for variable in [name for name in os.environ if name.startswith("REGENT_") and name != "REGENT_PG_BIN"]:
        del os.environ[variable]
    os.environ["PATH"] = f"{directory}:{os.environ['PATH']}"
    print(f"{arguments.part}: after a failure, the logs are in {directory}")
    PARTS[arguments.part]()
    if arguments.json:
        arguments.json.write_text(json.dumps(figures))
    shutil.rmtree(directory, ignore_errors=True)


main()
