"""Fills a new group from the backups of a lost one, and keeps applications out of it until then."""

import re

from . import decide, records
from .cluster import Stop
from .decide import Json
from .remote import config
from .task import Task

IS_EMPTY = """SELECT NOT EXISTS (SELECT FROM pg_database WHERE datname NOT IN ('postgres', 'template0', 'template1'))
    AND NOT EXISTS (SELECT FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p'))"""
PROGRESS_LINE = re.compile(r" *[0-9.]+ s  ")
ADVICE = "To rebuild a lost cluster from these backups, add -e restore=latest."


class Rebuild(Task):
    @property
    def target(self) -> str | None:
        """`latest`, or a time."""
        return str(self.own["restore"]) if "restore" in self.own else None

    def backup_table(self) -> Json:
        host = next(host for host in self.inventory.values() if host.instance)
        table: Json = config(self.directory, host.name, "agent").get("backup", {})
        return table

    def expect_restorable(self, existing: set[str]) -> None:
        """`existing` are the groups that applications may have used."""
        if self.target is None:
            if self.progress.restores:
                file = self.directory / records.PROGRESS
                raise Stop(f"An earlier run has not finished its restore: give -e restore again, or delete {file}.")
            if self.backup_table().get("read_only") and self.group_names - existing:
                raise Stop("A drill begins with a restore: add -e restore=latest.")
        elif self.target != "latest" and not self.target[:4].isdecimal():
            raise Stop(f"restore is {self.target}: give latest, or a time such as 2026-11-23T14:00:00Z")
        elif self.is_union:
            raise Stop("A union is rebuilt from one region: see docs/backup.md#rebuild-a-union")
        elif not self.backup_table():
            raise Stop("The cluster file has no [backup] to restore from: add that of the lost cluster.")
        elif used := self.group_names & existing:
            raise Stop(f"Group {min(used)} is not new, and a restore would discard its data. If you mean that: `regent restore`")

    def restore(self) -> None:
        if self.target is None or (group := self.own_group()) is None:
            return
        name = group["name"]
        empty = self.progress.restores.setdefault(name, group["system_id"])
        if group["system_id"] != empty:
            if self.progress.restore_target != self.target:
                raise Stop(
                    f"Group {name} is restored to {self.progress.restore_target} already. Finish with that value, "
                    "and then go to another time with `regent restore --target-time`."
                )
            return
        if self.remote.psql(IS_EMPTY) != ["t"]:
            raise Stop(f"Group {name} has data, which a restore would discard. If you mean that: `regent restore`")
        self.progress.restore_target = self.target
        self.save()
        time = [] if self.target == "latest" else ["--target-time", self.target]
        command = ["regent", "restore", name, *time, "--allow", "other-database", "--yes"]
        self.report(name, [" ".join(command)])
        if self.is_check:
            return
        # It names the point reached, damaged backups, and settings that did not come back.
        said = self.cluster.run(*command, with_remarks=True).splitlines()
        self.report(name, [f"note: {line}" for line in said if not PROGRESS_LINE.match(line)])
        if self.cluster.group(name)["system_id"] == empty:
            raise Stop(
                f"The repository has only backups of the new, empty database of {name}. "
                "Mount the lost cluster's storage, or correct `group` and [backup], and run the playbook again."
            )

    def expect_own_repository(self, name: str) -> None:
        """An empty server waits for its first backup, which shows that the repository has no database to restore."""
        if self.is_check or not self.backup_table() or name in self.progress.restores or self.remote.psql(IS_EMPTY) != ["t"]:
            return
        try:
            self.cluster.wait(f"{name} takes its first backup", lambda status: decide.has_backup(status, name))
        except Stop as error:
            raise Stop(f"{error}\nNo role or database was created. {ADVICE}") from error
