"""Follows docs/install.md on clean Debian systems, then upgrades and powers off under load.

Arguments: the system from get-debian, a directory of packages, and one with a later revision of them.
"""

import re
import shlex
import subprocess
import sys
from pathlib import Path

from machines import Machine, commands, connect, expect, isolated, overlay, promotions, say, shell, until

DEBIAN, PACKAGES, UPGRADES = map(Path, sys.argv[1:])
HOSTS = {"us-east": "192.0.2.10", "us-west": "192.0.2.20", "eu-west": "192.0.2.30"}
PROCESSES = "systemctl show -P MainPID regentd regent-agent regent-proxy; head -1 /var/lib/postgresql/orders/postmaster.pid"
machines: dict[str, Machine] = {}


def boot(name: str, root: Path) -> None:
    mounts = [f"--bind-ro={UPGRADES}:/srv/upgrade/packages", f"--bind-ro={PACKAGES}:/root/target/packages"]
    machine = machines[name] = Machine(name, root, "--boot", "--console=read-only", *mounts)
    until(f"{name} has booted", lambda: machine.shell("systemctl is-active ssh"))


def create_machines() -> None:
    shell("ssh-keygen -q -t ed25519 -N '' -f id_ed25519")
    for name, address in (HOSTS | {"admin": "192.0.2.1"}).items():
        connect(name, address)
        root = overlay(DEBIAN, name)
        shell(f"""
            install -Dm600 id_ed25519 {name}/root/root/.ssh/id_ed25519
            cp id_ed25519.pub {name}/root/root/.ssh/authorized_keys
            cd {name}/root
            echo "* $(cat etc/ssh/ssh_host_ed25519_key.pub)" >root/.ssh/known_hosts
            echo 'Acquire::Retries "0"; APT::Install-Recommends "false";' >etc/apt/apt.conf.d/90offline
            echo {name} >etc/hostname
            truncate -s0 etc/resolv.conf etc/machine-id
        """)
        boot(name, root)


def admin(script: str) -> str:
    return machines["admin"].shell(f"[ ! -f shop/admin.env ] || . shop/admin.env; {script}")


def settle() -> str:
    return admin("regent status --wait 60s")


def url(host: str) -> str:
    return f"'postgresql://app:change-me@{HOSTS[host]}:6432/shop?sslmode=verify-full&sslrootcert=shop/pki/ca.pem'"


def query(host: str, sql: str) -> str:
    return admin(f"psql {url(host)} -Atc {shlex.quote(sql)}")


class Load:
    """Short transactions through one proxy. pgbench neither retries nor reconnects, so any error counts."""

    acknowledged = 0

    def __init__(self, host: str) -> None:
        self.host = host
        admin(f"""printf '%s;\\n' BEGIN "INSERT INTO written VALUES ('{host}')" COMMIT >{host}.sql""")
        script = f"echo $$ >{host}.pid; exec server/usr/lib/postgresql/15/bin/pgbench -n -c 2 -R 30 -T 1800 -f {host}.sql {url(host)} 2>&1"
        self.process = subprocess.Popen(machines["admin"].enter(script), stdout=subprocess.PIPE, text=True)
        self.wait_for_commit()

    def wait_for_commit(self) -> None:
        count = f"SELECT count(*) FROM written WHERE proxy = '{self.host}'"
        before = query(self.host, count)
        until("the load commits", lambda: self.process.poll() is not None or query(self.host, count) != before)

    def finish(self) -> None:
        self.wait_for_commit()
        if self.process.poll() is None:
            admin(f"kill -ALRM $(cat {self.host}.pid)")  # pgbench's own timer ends a run this way
        output = self.process.communicate(timeout=60)[0]
        is_clean = self.process.returncode == 0 and "failed transactions: 0 " in output
        expect(f"no error through the proxy of {self.host}", is_clean or output, True)
        Load.acknowledged += int(re.findall(r"actually processed: (\d+)", output)[0])


def install() -> None:
    steps = commands("install.md", "Install")
    expect(f"{len(steps)} commands are at most 15", len(steps) <= 15, True)
    expect("the packages, which exist already, are built first", steps[0], "deploy/build-packages")
    output = admin("exec > >(tee install.log) 2>&1; set -x\n" + "\n".join(steps[1:]))
    expect("the last command prints the primary", output.splitlines()[-1], HOSTS["us-east"])
    primary = machines["us-east"]
    psql = "runuser -u postgres -- psql -h /var/lib/postgresql/orders.socket -Atc"
    sessions = "pg_stat_activity JOIN pg_stat_ssl USING (pid) WHERE client_addr IS NOT NULL"
    encrypted = primary.shell(f"{psql} 'SELECT DISTINCT usename, ssl FROM {sessions} ORDER BY 1' | grep regent_")
    expect("proxies and replication use TLS", encrypted.split(), ["regent_proxy|t", "regent_replication|t"])
    expect("Debian has created no server", primary.shell("pg_lsclusters --no-header"), "")
    primary.shell("""
        logrotate --force /etc/logrotate.d/regent-*
        ls /var/log/regent/audit.1 /var/lib/postgresql/orders.log.1 /usr/share/regent/monitoring/alerts.yml
        zgrep -q '^.SH OPTIONS' /usr/share/man/man1/regent-group-create.1.gz
        . /usr/share/bash-completion/completions/regent
        complete -p regent
    """)


def set_up_again() -> None:
    primary = machines["us-east"]
    before = primary.shell(PROCESSES)
    primary.shell("us-east/setup")
    expect("a second setup restarts nothing", primary.shell(PROCESSES), before)
    refusal = primary.shell("echo '# mine' >>/etc/regent/agent.toml; ! us-east/setup 2>&1")
    expect("setup keeps a file that was edited", "edited by hand" in refusal, True)


def switch_from_manual_installation() -> None:
    primary = machines["us-east"]
    primary.shell("cp /usr/bin/regent{,d,-agent} /usr/local/bin; touch /etc/regent/agent.env")
    primary.shell("\n".join(commands("manual-install.md", "Write systemd units")))
    primary.shell("""
        systemctl daemon-reload
        systemctl reenable regentd regent-agent
        cp /usr/lib/postgresql/*/lib/regent_gate.so .
        dpkg --purge regent-node regent-agent postgresql-15-regent
        install regent_gate.so /usr/lib/postgresql/15/lib
        systemctl restart regentd
        systemctl restart regent-agent
    """)
    settle()
    before = promotions(admin)
    primary.shell("cd /srv/upgrade; " + "\n".join(commands("manual-install.md", "Switch to packages")))
    settle()
    program = primary.shell("readlink /proc/$(systemctl show -P MainPID regent-agent)/exe")
    expect("the packaged agent runs", program, "/usr/bin/regent-agent")
    expect("the switch to packages causes no failover", promotions(admin), before)


def restart(host: Machine, unit: str) -> None:
    host.shell(f"systemctl restart {unit}")
    until(f"the new {unit} reports", lambda: f"{unit} was replaced" not in settle())


def upgrade(name: str, loads: dict[str, Load]) -> None:
    host = machines[name]
    before = host.shell(PROCESSES)
    host.shell("cd /srv/upgrade; " + commands("install.md", "Upgrade or remove the packages")[0])
    expect(f"the upgrade of {name} restarts nothing", host.shell(PROCESSES), before)
    notes = ["regentd was replaced", "regent-agent was replaced", "gate was replaced"]
    until("the status notes the old programs", lambda: all(map(admin("regent status").__contains__, notes)))
    restart(host, "regentd")
    restart(host, "regent-agent")
    admin(f"regent restart orders-{name} --yes")
    settle()
    # A proxy that restarts closes its sessions, so its clients leave first.
    loads[name].finish()
    host.shell("systemctl restart regent-proxy")
    until("the proxy is back", lambda: query(name, "SELECT 1"))
    loads[name] = Load(name)


def power_off_primary(loads: dict[str, Load]) -> None:
    address = admin("regent primary orders").partition(":")[0]
    host = next(machines[name] for name in HOSTS if HOSTS[name] == address)
    earlier = promotions(admin)
    loads.pop(host.name).finish()
    host.shell("systemctl poweroff --no-block")
    host.process.wait(120)
    for load in loads.values():
        load.finish()
    expect("the power-off is a switchover", promotions(admin), [*earlier, "switchover"])
    rows = int(query(next(iter(loads)), "SELECT count(*) FROM written"))
    expect(f"all {Load.acknowledged} acknowledged rows are there", rows, Load.acknowledged)
    boot(host.name, host.root)
    settle()
    say("ok: the machine rejoins after a boot")
    host = machines[host.name]
    admin(f"regent instance stop orders orders-{host.name}")
    files = "find /etc/regent /var/lib/postgresql/orders/base /var/lib/regent -maxdepth 2 | sort"
    before = set(host.shell(files).split())
    host.shell("dpkg --purge regent regent-{node,agent,proxy} postgresql-15-regent")
    expect("a purge deletes no data", before - set(host.shell(files).split()), set())
    expect("a purge stops the services", host.shell("systemctl list-units --state=running --no-legend 'regent*'"), "")


def test() -> None:
    create_machines()
    install()
    until("all proxies serve", lambda: all(query(name, "SELECT 1") for name in HOSTS))
    query("us-east", "CREATE TABLE written (proxy text)")
    admin("dpkg --extract /var/cache/apt/archives/postgresql-15_*.deb server")  # for pgbench
    loads = {name: Load(name) for name in HOSTS}
    set_up_again()
    for name in reversed(HOSTS):
        upgrade(name, loads)
        until("the notes are gone", lambda: "was replaced" not in settle())
    switch_from_manual_installation()
    power_off_primary(loads)


isolated(test)
