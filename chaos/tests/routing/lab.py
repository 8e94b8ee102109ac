"""Processes, files and waiting. Everything happens in the working directory."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
REGIONS = ["us-east", "us-west", "eu-west"]
TOKEN = "a-token-for-this-test-only"
Process = subprocess.Popen[bytes]
# What --json writes: the values of each figure.
figures: dict[str, list[float]] = {}


def note(figure: str, *values: float) -> None:
    figures.setdefault(figure, []).extend(values)


def run(*command: str | Path, check: bool = True) -> str:
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert not (check and result.returncode), f"{command}: {result.stdout}{result.stderr}"
    return result.stdout.strip()


def start(name: str, *command: str | Path, user: str | None = None) -> Process:
    with open(f"{name}.log", "ab") as log:
        return subprocess.Popen(command, stdout=log, stderr=log, user=user, group=user)


def write(name: str, text: str) -> Path:
    Path(name).write_text(text)
    return Path(name).resolve()


def curl(*arguments: str) -> str:
    return run("curl", "--silent", "--noproxy", "*", "--max-time", "5", *arguments, check=False)


def until(what: str, holds: Callable[[], object], limit: float = 30) -> float:
    """Returns how many seconds it took."""
    began = time.monotonic()
    while not holds():
        assert time.monotonic() < began + limit, f"not within {limit} s: {what}"
        time.sleep(0.02)
    return time.monotonic() - began


def until_logged(name: str, text: str) -> None:
    until(f"{name} logs {text}", lambda: text in Path(f"{name}.log").read_text())
