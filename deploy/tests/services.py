"""Tests the packages' units and maintainer scripts under a real systemd.

Arguments: the system from get-debian, and a directory of packages.
"""

import json
import sys
from pathlib import Path

from machines import Machine, connect, expect, isolated, overlay, shell, until

DEBIAN, PACKAGES = map(Path, sys.argv[1:])
UNITS = ["regentd", "regent-agent", "regent-proxy", "regent-dns", "regent-purge"]
CLUSTER = """
cluster = "shop"
group = "orders"
postgres = 15
networks = ["192.0.2.0/24"]
hosts = [{ region = "a", address = "192.0.2.11", node = 1, run = ["postgres"] }]
"""
# From systemd's message catalog.
PROCESS_EXITED = "98e322203f7a4ed290d09fe03c09fe15"
RESTART_SCHEDULED = "5eb03494b6584870a536b337290809b3"


def times(host: Machine, unit: str, message: str) -> list[float]:
    lines = host.shell(f"journalctl -o json UNIT={unit}.service MESSAGE_ID={message}").splitlines()
    return [int(json.loads(line)["_SOURCE_REALTIME_TIMESTAMP"]) / 1e6 for line in lines]


def node_state(host: Machine) -> str:
    return host.shell("systemctl show -P ActiveState regentd")


def wrong_files(host: Machine) -> None:
    host.shell("echo 'wrong =' | tee /etc/regent/{node,agent,proxy,dns,purge}.toml")
    output = host.shell(f"! systemctl start {' '.join(UNITS)} 2>&1")
    until("each has tried again", lambda: all(len(times(host, unit, PROCESS_EXITED)) > 1 for unit in UNITS))
    for unit in UNITS:
        expect(f"the start of {unit} fails", f"Job for {unit}.service failed" in output or output, True)
        first, second, *_ = times(host, unit, PROCESS_EXITED)
        expect(f"{unit} pauses for {second - first:.1f} s", second - first >= 3, True)
    host.shell(f"systemctl stop {' '.join(UNITS)}")


def late_address(host: Machine) -> None:
    (host.root / "root/cluster.toml").write_text(CLUSTER)
    host.shell("regent init cluster.toml; install -o regent -m 600 shop/hosts/a/etc/* /etc/regent")
    host.shell("! systemctl enable --now regentd")
    shell("ip -n host address add 192.0.2.11/24 dev eth0")
    until("the node starts by itself once its address exists", lambda: node_state(host) == "active")


def crash(host: Machine) -> None:
    before = times(host, "regentd", RESTART_SCHEDULED)
    host.shell("systemctl kill --signal KILL regentd")
    until("it restarts", lambda: times(host, "regentd", RESTART_SCHEDULED) != before and node_state(host) == "active")
    pause = times(host, "regentd", RESTART_SCHEDULED)[-1] - times(host, "regentd", PROCESS_EXITED)[-1]
    expect(f"a crash is restarted after {pause:.1f} s", pause < 1, True)


def removal(host: Machine) -> None:
    reinstall = "dpkg --remove regent-node; dpkg --install /srv/regent-node_*.deb"
    host.shell(f"printf '#!/bin/sh\\nexit 101\\n' | install /dev/stdin /usr/sbin/policy-rc.d; {reinstall}")
    expect("a removal obeys policy-rc.d", node_state(host), "active")
    host.shell(f"rm /usr/sbin/policy-rc.d; {reinstall}")
    expect("otherwise it stops the service", node_state(host), "inactive")
    expect("a reinstalled service is enabled", host.shell("systemctl is-enabled regentd"), "enabled")
    host.shell("dpkg --purge regent-node")
    expect("a purge leaves no link", host.shell("find /etc/systemd -name 'regentd.*'"), "")
    host.shell("""
        printf '[Service]\\nExecStart=\\nExecStart=/bin/sleep 600\\n' |
            install -Dm644 /dev/stdin /run/systemd/system/regent-agent@second.service.d/idle.conf
        systemctl daemon-reload
        systemctl start regent-agent@second
        dpkg --remove regent-agent
    """)
    expect("the agent of a second group is stopped too", host.shell("pgrep -u postgres sleep || true"), "")


def test() -> None:
    connect("host", "192.0.2.10")
    host = Machine("host", overlay(DEBIAN, "host"), "--boot", "--console=read-only", f"--bind-ro={PACKAGES}:/srv")
    until("it has booted", lambda: host.shell("systemctl is-active multi-user.target"))
    host.shell("apt-get install -y --no-install-recommends /srv/regent*.deb")
    links = r"cd /usr/share/doc/regent/docs; grep -ohP '\]\(\K\.\./deploy/[^)#]+' *.md | xargs ls -d"
    expect("the manual's links to deploy/ work", "regent.vcl" in host.shell(links), True)
    wrong_files(host)
    late_address(host)
    crash(host)
    removal(host)


isolated(test)
