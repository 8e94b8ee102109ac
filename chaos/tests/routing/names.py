"""The name server, judged by dig, Unbound and dnsperf, and compared with gdnsd."""

import os
import random
import re
import shutil
import signal
import struct
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

from lab import REGIONS, ROOT, Process, note, run, start, until, until_logged, write

API = "api.geo.shop.example"
REGENT = "192.0.2.54"
GDNSD = "192.0.2.53"
UNBOUND = "192.0.2.55"
# The name server may have port 53 of every address.
UNBOUND_PORT = 54
ADDRESSES = EAST, WEST, EUROPE = [f"203.0.113.{host}" for host in (1, 2, 3)]
PARIS = "+subnet=198.51.100.0/24"


def dig(server: str, *arguments: str) -> str:
    port = UNBOUND_PORT if server == UNBOUND else 53
    return run("dig", "-r", f"@{server}", "-p", str(port), "+tries=1", "+timeout=1", *arguments, check=False)


def until_answer(server: str, address: str, name: str = API) -> float:
    return until(f"{server} answers {address}", lambda: dig(server, name, PARIS, "+short") == address)


def entry_point(address: str) -> Process:
    return start("entry-points", sys.executable, "-m", "http.server", "--bind", address, "80")


def prepare() -> list[Process]:
    """Writes the location file, and starts the entry points."""
    Path("city.mmdb").write_bytes(subprocess.check_output(["perl", ROOT / "chaos/tests/routing/locations.pl"]))
    write("healthz", "")
    processes = [entry_point(address) for address in ADDRESSES]
    until("the entry points listen", lambda: run("ss", "-ltn").count(":80 ") == len(ADDRESSES))
    return processes


def start_regent(keys: str = "", listen: str = REGENT) -> Process:
    regions = ", ".join(f'{{ region = "{name}", addresses = "{ip}" }}' for name, ip in zip(REGIONS, ADDRESSES))
    file = write("dns.toml", f"""{keys}
        listen = "{listen}"
        zone = "geo.shop.example"
        name_servers = ["ns1.shop.example"]
        locations = "city.mmdb"
        regions.us-east = {{ latitude = 39.0, longitude = -77.5 }}
        regions.us-west = {{ latitude = 45.8, longitude = -119.7 }}
        regions.eu-west = {{ latitude = 53.3, longitude = -6.3 }}
        names = [{{ name = "api", check = "http://api.shop.example/healthz", regions = [{regions}] }}]""")
    run("regent-dns", "--config", file, "--check")
    process = start("dns", "regent-dns", "--config", file)
    until_answer(REGENT, EUROPE)
    return process


def start_gdnsd() -> Process:
    shutil.copytree(ROOT / "deploy/gdnsd", "gdnsd")
    Path("gdnsd/geoip").mkdir()
    shutil.copy("city.mmdb", "gdnsd/geoip")
    options = f"options => {{ run_dir => {Path.cwd()}/run, state_dir => {Path.cwd()}/state, udp_threads => 1"
    write("gdnsd/config", Path("gdnsd/config").read_text().replace("options => {", options))
    run("gdnsd", "-c", "gdnsd", "checkconf")
    process = start("gdnsd", "gdnsd", "-c", "gdnsd", "start")
    until_answer(GDNSD, EUROPE)
    return process


def answers() -> None:
    """Most of the cases are those of RFC 8906."""
    prepare()
    server = start_regent(listen="0.0.0.0, 0::0")
    zone = "geo.shop.example"
    for arguments, expected in [
        (f"aPi.GEO.shop.example {PARIS}", rf"qr aa rd;.*100.0/24/24.*aPi.GEO.shop.example.\s3\sIN\sA\s{EUROPE}"),
        (f"{API} +tcp +noedns +norecurse", rf"qr aa;.*ADDITIONAL: 0.*{EAST}"),
        (f"{API} -b 127.0.0.1", EAST),
        (f"{API} AAAA", "NOERROR.*ANSWER: 0, AUTHORITY: 1"),
        (f"{API} AAAA {PARIS}", "ANSWER: 0.*100.0/24/0"),
        (f"{API} +subnet=10.16.0.0/24", f"0.0/24/25.*{WEST}"),
        (f"{API} +ednsopt=8:00030000", "FORMERR.*QUERY: 1.*OPT PSEUDOSECTION"),
        (f"{API} +ednsopt=8:00011800c6336400", "FORMERR.*QUERY: 1.*OPT PSEUDOSECTION"),
        (f"{API} +ednsopt=8:00030000 +edns=1 +noednsnegotiation", "BADVERS"),
        (f"{API} ANY", "RFC8482"),
        (f"x.{API}", "NXDOMAIN.*SOA"),
        (f"{zone} NS", "ns1.shop.example"),
        (f"{zone} TYPE1000", "NOERROR.*ANSWER: 0"),
        (f"{zone} SOA +zflag +ednsflags=0x40 +ednsopt=100", "qr aa rd; QUERY: 1, ANSWER: 1.*flags:; udp: 1232\n;; Q"),
        (f"{zone} SOA +edns=1 +noednsnegotiation", "BADVERS.*ANSWER: 0.*version: 0"),
        (f"{zone} SOA +dnssec", "NOERROR.*flags: do;"),
        (f"{zone} +opcode=15 +header-only +noedns", "NOTIMP"),
        (f"{zone} AXFR", "Transfer failed"),
        ("shop.example", "REFUSED.*flags: qr rd;"),
        ("version.bind CH TXT", "REFUSED"),
    ]:
        output = dig(REGENT, *arguments.split())
        assert re.search(expected, output, re.DOTALL), output
    until_answer("::1", EUROPE)
    start_unbound()
    # With too short a scope, each second network would get the cached answer of the one before it.
    for subnet, address in [
        ("10.16.0.0/25", WEST), ("10.16.0.128/25", EUROPE), ("10.0.0.0/16", WEST), ("10.0.14.0/24", EUROPE),
    ]:
        output = dig(UNBOUND, API, f"+subnet={subnet}", "+short")
        assert output == address, f"{subnet}: {output}"
    write("dns.toml", "rate_limit = 1\n" + Path("dns.toml").read_text())
    server.send_signal(signal.SIGHUP)
    until_logged("dns", "was reloaded")
    until("a limited client gets through by TCP", lambda: re.search(f"(?s)Truncated.*{EAST}", dig(REGENT, API)))
    server.terminate()
    assert server.wait() == 0


def start_unbound() -> None:
    start("unbound", "unbound", "-d", "-c", write("unbound.conf", f"""server:
        interface: {UNBOUND}@{UNBOUND_PORT}
        access-control: 192.0.2.0/24 allow
        username: ""
        chroot: ""
        pidfile: ""
        use-syslog: no
        use-caps-for-id: yes
        module-config: "subnetcache iterator"
        send-client-subnet: {REGENT}
        max-client-subnet-ipv4: 25
        local-zone: "." refuse
        local-zone: "geo.shop.example." transparent
    stub-zone:
        name: "geo.shop.example."
        stub-addr: {REGENT}
    """))
    until_answer(UNBOUND, EUROPE)
    assert "REFUSED" in dig(UNBOUND, "shop.example")


def outage() -> None:
    europe = prepare()[2]
    start_regent()
    start_unbound()
    for fault in [signal.SIGKILL, signal.SIGSTOP] * 3:
        # Any moment between two checks, and of the TTL.
        time.sleep(random.uniform(0, 4))
        europe.send_signal(fault)
        began = time.monotonic()
        # Users go on asking, so Unbound may cache the old answer at the last moment.
        until("the answer changes", lambda: [dig(at, API, PARIS, "+short") for at in (UNBOUND, REGENT)][1] == EAST)
        authoritative = time.monotonic() - began
        resolved = authoritative + until_answer(UNBOUND, EAST)
        europe.kill()
        europe.wait()
        europe = entry_point(EUROPE)
        back = until_answer(REGENT, EUROPE)
        until_answer(UNBOUND, EUROPE)
        print(f"{fault.name}: authoritative {authoritative:.2f} s, Unbound {resolved:.2f} s, back after {back:.2f} s")
        note(f"{fault.name} authoritative", authoritative)
        note(f"{fault.name} resolved", resolved)
        # Unbound counts whole seconds, so it keeps an answer for up to a second beyond its TTL.
        assert authoritative < 1.5 and resolved < (5 if fault == signal.SIGKILL else 5.5) and back >= 5


def gdnsd_recipe() -> None:
    europe = prepare()[2]
    start_gdnsd()
    drain = write("state/admin_state", "geoip/regions/eu-west => DOWN\n")
    print(f"gdnsd: drained after {until_answer(GDNSD, EAST):.1f} s")
    drain.unlink()
    for _ in range(3):
        until_answer(GDNSD, EUROPE)
        # Any moment between two checks.
        time.sleep(random.uniform(0, 2))
        europe.kill()
        seconds = until_answer(GDNSD, EAST)
        print(f"gdnsd: a killed entry point is out after {seconds:.1f} s")
        note("SIGKILL authoritative", seconds)
        europe.wait()
        europe = entry_point(EUROPE)


def cpu_seconds(process: Process) -> float:
    fields = Path(f"/proc/{process.pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def framed_query(network: int) -> bytes:
    question = b"".join(bytes([len(label)]) + label for label in API.encode().split(b".")) + b"\0\0\1\0\1"
    subnet = struct.pack("!HHHBBBH", 8, 7, 1, 24, 0, 10, network)
    query = struct.pack("!6H", 0, 0, 1, 0, 0, 1) + question + struct.pack("!BHHIH", 0, 41, 1232, 0, len(subnet)) + subnet
    return struct.pack("!H", len(query)) + query


def speed() -> None:
    prepare()
    servers = {REGENT: start_regent("rate_limit = 100000000"), GDNSD: start_gdnsd()}
    questions = [word for network in range(256) for word in (API, f"+subnet=10.0.{network}.0/24")]
    assert dig(REGENT, "+short", *questions) == dig(GDNSD, "+short", *questions), "they choose different regions"
    Path("queries").write_bytes(b"".join(map(framed_query, random.sample(range(4096), 4096))))
    rates: dict[str, list[int]] = {address: [] for address in servers}
    for address in [REGENT, GDNSD, GDNSD, REGENT] * 2 + [REGENT, GDNSD]:
        before = cpu_seconds(servers[address])
        output = run("dnsperf", "-s", address, "-B", "-d", "queries", "-l", "2")
        answered = re.search(r"NOERROR (\d+) \(100.00%\)", output)
        assert answered, output
        rates[address].append(round(int(answered[1]) / (cpu_seconds(servers[address]) - before)))
    ratio = median(rates[REGENT]) / median(rates[GDNSD])
    print(f"answers per CPU second: regent-dns {rates[REGENT]}, gdnsd {rates[GDNSD]}; ratio of medians {ratio:.2f}")
    note("regent-dns", *rates[REGENT])
    note("gdnsd", *rates[GDNSD])
    assert ratio >= 0.5
