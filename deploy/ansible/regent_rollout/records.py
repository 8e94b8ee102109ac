"""What the playbook keeps in the cluster's directory, so that a run can be stopped anywhere and repeated."""

import json
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from typing import Any

from .members import Departure

PROGRESS = "unfinished.json"
DEPARTURES = "departures.json"


def load(file: Path, default: Any) -> Any:
    return json.loads(file.read_text()) if file.exists() else default


def save(file: Path, content: object) -> None:
    draft = file.with_suffix(".new")
    draft.write_text(json.dumps(content, indent=2) + "\n")
    draft.replace(file)


@dataclass
class Progress:
    """What a run has begun. Each is saved before its first step."""

    # Groups that the playbook has created, and not yet opened to applications.
    new_groups: list[str] = field(default_factory=list)
    # The system identifier of the empty database that a restore replaces, by group.
    restores: dict[str, str] = field(default_factory=dict)
    # The target of those restores.
    restore_target: str | None = None
    # Nodes that are yet to join and vote, and those of them that have never run.
    new_nodes: list[int] = field(default_factory=list)
    unstarted_nodes: list[int] = field(default_factory=list)
    # How many voters each group is to have again.
    voter_counts: dict[str, int] = field(default_factory=dict)
    # Groups that have left the two-region layout while their nodes change.
    two_regions: list[str] = field(default_factory=list)

    @staticmethod
    def load(directory: Path) -> "Progress":
        return Progress(**load(directory / PROGRESS, {}))

    def save(self, directory: Path) -> None:
        if self == Progress():
            (directory / PROGRESS).unlink(missing_ok=True)
        else:
            save(directory / PROGRESS, asdict(self))


def departures(directory: Path) -> list[Departure]:
    """Those that `regent init` has recorded, and no run has completed."""
    pending = [one for one in load(directory / DEPARTURES, []) if not one["is_done"]]
    return [Departure(**{key.name: one[key.name] for key in fields(Departure)}) for one in pending]


def give_up(directory: Path, node: int) -> None:
    """From now on, `regent init` refuses its ID."""
    entries = load(directory / DEPARTURES, [])
    save(directory / DEPARTURES, [one | {"is_given_up": True} if one["node"] == node else one for one in entries])


def complete_departures(directory: Path) -> None:
    save(directory / DEPARTURES, [one | {"is_done": True} for one in load(directory / DEPARTURES, [])])
