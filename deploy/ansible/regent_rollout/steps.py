"""The tasks of site.yml. Each runs in its own process, so they share only what the playbook registers."""

from collections import Counter
from collections.abc import Callable
from pathlib import Path

from . import decide
from .cluster import Cluster, Stop
from .decide import DRIFT, Host, Json
from .remote import Execute, Remote, config

# How long a change may take to show in the status.
QUIET_SECONDS = 3
# A restarted agent looks at PostgreSQL's parameters after 5 s.
PARAMETER_SECONDS = 6
# A proxy may have no role yet.
UNFINISHED = DRIFT | {"proxy_missing"}


class Steps:
    def __init__(self, name: str, variables: Json, execute: Execute, display: Callable[[str], None]) -> None:
        self.name = name
        self.variables = variables
        self.display = display
        self.has_changed = False
        self.is_check = variables["ansible_check_mode"]
        own = variables["hostvars"][name]
        self.directory = Path(str(own["inventory_dir"]))
        self.is_union = own["regent_layout"] == "union"
        self.packages = Path(str(own["packages"])).expanduser() if own.get("packages") else None
        patience = str(own.get("patience", 120))
        if not patience.isdecimal():
            raise Stop(f"patience is {patience}: give a number of seconds, such as 120")
        self.remote = Remote(self.directory, str(name), execute)
        self.inventory = {str(one): self.describe(str(one)) for one in variables["groups"]["regent"]}
        self.cluster = Cluster(self.directory, int(patience), decide.inherent(self.inventory.values(), self.is_union))
        # Fewer with --limit.
        self.hosts = [host for host in self.inventory.values() if host.name in variables["ansible_play_hosts_all"]]

    def describe(self, name: str) -> Host:
        own = self.variables["hostvars"][name]
        keys = config(self.directory, name, "proxy")
        proxy = f"{keys['region']} {keys['name']}" if keys else None
        is_edge = config(self.directory, name, "agent").get("tags", {}).get("no_promote") is True
        plan = own.get("regent_plan", {}).get("steps", {})
        return Host(name, own.get("regent_node"), own.get("regent_group"), own.get("regent_instance"), proxy, is_edge, plan)

    def report(self, subject: str, lines: list[str]) -> None:
        for line in filter(None, lines):
            self.display(f"{subject}: {line}")
            self.has_changed |= line.partition(" ")[0] not in ("keep", "kept:", "note:", "waiting:")

    def change(self, subject: str, *command: str) -> None:
        self.report(subject, [" ".join(command)])
        if not self.is_check:
            self.cluster.run(*command)

    def plan(self) -> Json:
        lines = self.remote.setup("--check", packages=self.packages)
        steps: dict[str, list[str]] = {}
        for line in filter(None, lines):
            verb, _, subject = line.partition(" ")
            steps.setdefault(verb, []).append(subject)
        if "regent-agent" in steps.get("reload", []):
            lines.append("note: PostgreSQL will restart if a changed parameter needs it")
        self.report(self.name, lines)
        return {"steps": steps}

    def certificates(self) -> None:
        self.report(self.name, self.remote.setup("--certificates"))

    def begin(self) -> Json:
        is_empty = not any(host.has_database for host in self.hosts)
        if is_empty and len(self.hosts) == len(self.inventory):
            return {"is_first": True, "running": [], "new": list(self.inventory)}
        try:
            # What an expiry has caused is about to pass, and must not be excused for the whole run.
            if not self.is_check and any("renew" in host.plan for host in self.hosts):
                self.cluster.run("regent", "status", "--wait", "30s", accepted=(0, 1))
            status = self.cluster.status()
        except Stop as error:
            advice = "The first run needs all hosts: leave out --limit." if is_empty else "Start the nodes, or use `setup`."
            raise Stop(f"No host can be updated safely without a status. {advice}\n{error}") from error
        running = decide.in_order(status, [host for host in self.hosts if not decide.is_new(status, host)])
        if not self.is_check:
            self.cluster.remember(decide.problems(status, [host for host in running if "enable" not in host.plan]))
        new = [host.name for host in self.hosts if host not in running]
        return {"is_first": False, "running": [host.name for host in running], "new": new}

    def setup(self) -> None:
        host = self.inventory[self.name]
        if host.has_work:
            self.remote.setup(packages=self.packages, needed=host.plan.get("install", []))
            self.has_changed = True

    def update(self) -> None:
        host = self.inventory[self.name]
        self.setup()
        for unit in host.plan.get("restart", []):
            if unit == "postgres":
                continue
            self.cluster.settle([], DRIFT | {"configuration_not_in_force"}, QUIET_SECONDS)
            if unit == "regentd" and (missing := decide.missing_voters(self.cluster.status(), host.node)):
                raise Stop(f"A restart of node {host.node} would stop writes. Bring node {min(missing)} back, or replace it.")
            self.report(self.name, self.remote.setup("--restart", unit))
        # A program that is new on this host may need the later steps.
        self.cluster.settle([] if "enable" in host.plan else [host], DRIFT, QUIET_SECONDS if host.has_work else 0)

    def join(self) -> None:
        if self.variables["regent_run"]["is_first"]:
            self.change("cluster", "./create-groups")
        else:
            status = self.cluster.status()
            self.add_nodes({node["id"] for node in status["nodes"]})
            self.add_groups({group["name"] for group in status["groups"]})
        if not self.is_check:
            self.cluster.settle(self.hosts, UNFINISHED, PARAMETER_SECONDS if any(host.has_work for host in self.hosts) else 0)

    def add_nodes(self, existing: set[int]) -> None:
        for host in self.hosts:
            if host.node is not None and host.node not in existing:
                addresses = {peer["id"]: peer["address"] for peer in config(self.directory, host.name, "node")["peers"]}
                self.change(host.name, "regent", "node", "add", addresses[host.node], "--timeout", "60s")
                self.report(host.name, ["note: to let the node vote in an existing group, use `regent electorate`"])

    def add_groups(self, existing: set[str]) -> None:
        missing = [host for host in self.inventory.values() if host.group and host.group not in existing]
        if not any(host in self.hosts for host in missing):
            return
        # The file's first primary may be an outdated standby by now.
        for host in missing:
            if host.has_database or host not in self.hosts:
                raise Stop(
                    f"Group {host.group} does not exist, but {host.name} may have its data. "
                    "Run `regent group create` with the last primary as --first."
                )
        self.change("cluster", "./create-groups")

    def restart_postgres(self) -> None:
        for group in self.groups():
            self.restart_group(group)

    def groups(self) -> list[Json]:
        if self.is_check and self.variables["regent_run"]["is_first"]:
            return []
        return [group for group in self.cluster.status()["groups"] if any(host.group == group["name"] for host in self.hosts)]

    def restart_group(self, group: Json) -> None:
        name = group["name"]
        chosen = {host.instance for host in self.hosts}
        outdated = {host.instance for host in self.hosts if "postgres" in host.plan.get("restart", [])}
        is_lowering = decide.lowers_limit(group)
        if self.is_check:
            self.report(name, [f"restart {instance}" for instance in decide.restarts(group, chosen, outdated, is_lowering)])
            return
        done: Counter[str] = Counter()
        while due := decide.restarts(group, chosen, outdated, is_lowering):
            instance = due[0]
            # If one limit rises and another falls, standbys restart before and after the primary.
            if done[instance] == 2:
                raise Stop(f"{instance} still waits for a restart after two: see `regent config {name}`")
            if instance == group["primary"] and not is_lowering and self.cluster.can_switch_over(name):
                # The old primary starts again as a standby. If the new one waits too, it has kept a higher limit.
                self.change(instance, "regent", "switchover", name, "--yes")
                is_lowering = True
            else:
                self.change(instance, "regent", "restart", instance, "--group", name, "--yes")
            done[instance] += 1
            outdated.discard(instance)
            self.cluster.settle(self.hosts, UNFINISHED, QUIET_SECONDS)
            group = self.cluster.group(name)

    def sql(self) -> None:
        host = self.inventory[self.name]
        if host.instance is None or all(group["primary"] != host.instance for group in self.groups()):
            return
        self.report(self.name, self.remote.set_up_role("regent_proxy", "proxy-role.sql", self.is_check))
        options = ["-vcheck=on"] if self.is_check else []
        self.report(self.name, self.remote.psql((self.directory / "database.sql").read_text(), *options))
        if not self.is_union or self.cluster.is_in_union(host.group):
            self.report(self.name, self.remote.set_up_role("regent_purge", "purge.sql", self.is_check))
        elif (self.directory / "purge.sql").exists():
            self.report(self.name, ["note: for the purger, run the playbook again when this region is in the union"])

    def finish(self) -> None:
        self.cluster.settle(self.hosts, DRIFT if len(self.hosts) < len(self.inventory) else (), 0)
        self.cluster.known_file.unlink(missing_ok=True)
